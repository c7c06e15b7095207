"""docs/reference/metrics.md lists exactly the metrics that the agents and the todo application define."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/reference/metrics.md"
CONSTRUCTORS = {"GaugeMetricFamily", "CounterMetricFamily", "Gauge", "Counter", "Histogram"}
PREFIX = re.compile(r"^(kube_flask_(pool_(pooled_)?)?|todo_)")


def defined_in(source: str) -> Iterator[str]:
    """Yield the names, without prefix, that a module passes to a metric class or to its own wrapper of one."""
    tree = ast.parse(source)
    wrappers = {
        node.name
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef) and node.returns and ast.unparse(node.returns) == "Metric"
    }
    for call in ast.walk(tree):
        if (
            isinstance(call, ast.Call)
            and call.args
            and (kind := ast.unparse(call.func)) in CONSTRUCTORS | wrappers
        ):
            name = call.args[0].values[-1] if isinstance(call.args[0], ast.JoinedStr) else call.args[0]
            if isinstance(name, ast.Constant):
                yield PREFIX.sub("", name.value) + ("_total" if kind.startswith("Counter") else "")


def test_the_page_lists_every_metric_and_no_other() -> None:
    paths = [path for folder in ("ha", "app") for path in (ROOT / folder).rglob("*.py")]
    sources = [path.read_text() for path in paths if "tests" not in path.relative_to(ROOT).parts]
    defined = [name for source in sources if "prometheus_client" in source for name in defined_in(source)]
    listed = [PREFIX.sub("", name) for name in re.findall(r"^\| `(\w+)", PAGE.read_text(), re.MULTILINE)]
    assert defined
    assert sorted(listed) == sorted(defined)
