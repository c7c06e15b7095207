"""The benchmark's tables, chart and published pages."""

from dataclasses import replace

import pytest

from chaos.bench.tests.made import SETUP, record, runs
from chaos.checkers.tests.test_recovery import attempts
from kube_flask.chaos.bench import records, report, tables
from kube_flask.chaos.bench.plan import (
    DOWNTIME,
    HEADLINE,
    IDLE,
    NODE_LOCAL,
    OURS,
    OVERHEAD,
    PATRONI,
    RECOVERY,
    ROUTES,
)
from kube_flask.chaos.bench.recovery import split_at_heal
from kube_flask.chaos.report.results import ReportError

BOTH = runs("pod-lost", OURS, [0.5, 0.7]) + runs("pod-lost", PATRONI, [3.0, 4.2])
MARKED = f"before\n{report.BEGIN}\nold\n{report.END}\nafter\n"


@pytest.mark.parametrize(
    ("times", "shown"),
    [
        (range(1, 20), "10.0 s (max 19.0 s)"),
        (range(1, 21), "10.5 s (p95 19.0 s)"),
        ([1, 2, float("inf")], "2.00 s (max never)"),
    ],
)
def test_a_p95_needs_twenty_runs(times, shown):
    assert tables.spread(list(times)) == shown


def test_an_invalid_run_counts_only_with_its_lost_writes():
    invalid = record(
        "pod-lost", OURS, {"downtime": 9, "lost": 2}, invalid_because=("Busy.",), findings=("lost",)
    )
    text = report.page([*BOTH, invalid])
    assert (
        "| primary pod killed | 0.60 s (max 0.70 s) | 3.60 s (max 4.20 s) | 6.0 |  /  | 2 / 2 | 2 / 0 |"
        in text
    )
    assert "Invalid runs, which were repeated: 1. **Failed checks:** lost (kube-flask, pod-lost)." in text
    assert "Measured with `make bench`." in text
    assert "| downtime | release 1.2.0 (Test CPU, 2 cores) |" in text
    assert "**Failed checks:** lost" in report.headline([*BOTH, invalid])
    of_newer_code = replace(invalid, setup=replace(SETUP, code="new"))
    assert "**Failed checks:** lost" in report.page(records.current([*BOTH, of_newer_code]))


def test_a_pooler_on_each_node_has_rows_of_its_own():
    both = [
        record(case, OURS, {"outage.connections": took}, RECOVERY)
        for case, took in (("standby-node-cut", 4), (NODE_LOCAL["standby-node-cut"], 0))
    ]
    text = report.page(records.to_publish(both))
    assert "| standby's node cut off | kube-flask | 4.00 s" in text
    assert "| standby's node cut off, a pooler on each node | kube-flask | 0.00 s" in text


def test_the_page_says_where_patroni_is_better():
    ours = {"cores.instances": 0.02, "cores.poolers": 0.02, "memory_mb.instances": 90, "memory_mb.poolers": 9}
    text = report.page(
        [
            *runs("node-cut", OURS, [None]),
            *runs("node-cut", PATRONI, [20]),
            record("node-cut", OURS, {"return.slowest": 2}, RECOVERY),
            record("node-cut", PATRONI, {"return.slowest": 1}, RECOVERY),
            record(IDLE, OURS, ours, OVERHEAD),
            record(IDLE, PATRONI, {"cores.instances": 0.03, "memory_mb.instances": 100}, OVERHEAD),
            *(
                record("read-only", route, {"tps": tps}, OVERHEAD)
                for route, tps in zip(ROUTES, (1000, 600, 450, 500, 990), strict=True)
            ),
        ]
    )
    assert text.split("### Where Patroni is better\n\n")[1].split("\n\n")[0].splitlines() == [
        "- slowest operation when the node returns (primary's node cut off)",
        "- write downtime (primary's node cut off)",
        "- idle CPU",
        "- read-only throughput through the Service",
    ]
    assert "### With more data" not in text
    assert "| read-only | 1,000 | 600 | 450 | 500 | 990 | 0.60 | 0.90 | 1 |" in text


@pytest.mark.parametrize(("code", "is_mixed"), [("", False), ("abc", True)])
def test_only_runs_of_one_code_hash_are_mixed_across_processors(code, is_mixed):
    both = [runs("pod-lost", OURS, [1], setup=replace(SETUP, code=code, processor=cpu))[0] for cpu in "ab"]
    assert records.current(both) == (both if is_mixed else both[1:])


def complete_series(downtime=1, **setup):
    """Return ten runs for each cell of the README's table. Patroni's downtime is twice kube-flask's."""
    recovery = {"outage.http": 3, "outage.sessions": 9, "return.slowest": 5, "return.failed": 2}
    cells = [
        (case, who, {"downtime": downtime * factor} if stage == DOWNTIME else recovery, stage)
        for stage in HEADLINE
        for case in HEADLINE[stage]
        for who, factor in ((OURS, 1), (PATRONI, 2))
    ]
    return [record(*cell, replace(SETUP, **setup)) for cell in cells * 10]


def test_the_readme_quotes_the_newest_complete_release():
    first, second = complete_series(code="a", commit="a" * 40), complete_series(code="b", release="1.3.0")
    assert report.quoted([*BOTH, *first[1:]]) == BOTH
    text = report.headline([*BOTH, *first, *second[1:]])
    assert "| standby's node cut off | recovery time | 9.00 s / 9.00 s | 9.00 s / 9.00 s |" in text
    assert text.count(" s |\n") == 7
    assert "on release 1.2.0 (Test CPU, 2 cores)" in text.splitlines()[0]


def test_only_the_manual_has_the_return_of_a_node_and_a_pooler_on_each_node():
    figures = {"outage.http": 4, "return.slowest": 6}
    published = [*complete_series(code="a"), record(NODE_LOCAL["node-cut"], OURS, figures, RECOVERY)]
    page, headline = report.page(published), report.headline(published)
    assert "| primary's node cut off, a pooler on each node | kube-flask | 6.00 s / 6.00 s (1) |" in page
    assert page.count("5.00 s (10); errors: 20") == 4
    assert "pooler on each node" not in headline
    assert "node returns" not in headline


def test_the_manual_compares_the_newest_complete_series_of_each_processor():
    older = complete_series(7, code="a", processor="Fast", release="1.1.0")
    fast, slow = (
        complete_series(1, code="b", processor="Fast"),
        complete_series(3, code="c", processor="Slow"),
    )
    unfinished = complete_series(8, code="d", processor="Third")[1:]
    text = report.manual([*older, *fast, *slow, *unfinished])
    assert "| median, kube-flask / Patroni | release 1.2.0 (Fast) | release 1.2.0 (Slow) |\n" in text
    assert "| postmaster killed | write downtime | 1.00 s / 2.00 s | 3.00 s / 6.00 s |\n" in text
    assert "On each processor" not in report.manual([*older, *fast, *unfinished])


@pytest.mark.parametrize(
    ("recorded", "shown"),
    [
        ("a" * 10 + "b" * 10, "b" * 10),
        ("a" * 10 + "b", "a" * 10),
        ("a" * 10 + "bB", "a" * 10 + "B"),
        ("a" * 4 + "b" * 6, "a" * 4 + "b" * 6),
    ],
)
def test_runs_of_several_commits_are_mixed_only_to_complete_a_series(recorded, shown):
    """A letter is a run of that code, and a capital has a finding."""

    def run(number, letter):
        setup, found = replace(SETUP, code=letter.lower()), ("lost",) * letter.isupper()
        return record("pod-lost", OURS, {}, setup=setup, findings=found, at=f"{number:02}", history=letter)

    found = records.to_publish([run(*one) for one in enumerate(recorded)])
    assert "".join(one.history for one in found) == shown


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([(103, 5, "fail"), (110, 0.5, "ok"), (121, 4, "ok"), (130, 0.5, "ok")], [3, 4, 0]),
        ([(103, 5, "fail"), (119, 5, "fail"), (125, 5, "fail"), (130, 0.5, "ok")], [25, 5, 1]),
    ],
)
def test_the_return_of_a_node_counts_as_recovery_only_if_clients_still_failed(rows, expected):
    assert list(split_at_heal(attempts("application", *rows), 100, 122).values()) == expected


@pytest.fixture
def root(tmp_path):
    for path in (tmp_path / "README.md", tmp_path / report.MANUAL, tmp_path / "docs/images/other"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(MARKED)
    return tmp_path


def test_publishing_keeps_every_run_once_and_shows_the_newest_release(root):
    older = runs("pod-lost", OURS, [4], setup=replace(SETUP, release="1.1.0"))
    records.add(root / report.PUBLISHED, [*older, BOTH[0]])
    report.publish(BOTH, root)
    assert records.read(root / report.PUBLISHED) == [*older, *BOTH]
    for page in ("README.md", report.MANUAL):
        text = (root / page).read_text()
        assert text.startswith("before\n")
        assert text.endswith(f"{report.END}\nafter\n")
        assert (tables.summary if page == "README.md" else tables.downtime)(BOTH) in text
    assert ">median 3.60 s<" in (root / "docs/images" / report.CHART).read_text()


def test_publishing_changes_nothing_if_a_page_has_no_markers(root):
    (root / "README.md").write_text("none")
    with pytest.raises(ReportError, match=r"README\.md must hold"):
        report.publish(BOTH, root)
    assert (root / report.MANUAL).read_text() == MARKED
    assert not (root / report.PUBLISHED).exists()


def test_the_sum_of_waits_has_a_column_once_a_record_has_it():
    old = [record("pod-lost", who, {"downtime": 1, "lost": 0}) for who in (OURS, PATRONI)]
    new = [record("pod-lost", who, {"downtime": 1, "waited": s}) for who, s in ((OURS, 3), (PATRONI, 4))]
    assert "sum of waits" not in tables.downtime(old)
    head, _, row = (line.split(" | ") for line in tables.downtime(old + new).splitlines())
    assert row[head.index("sum of waits")] == "3.00 s / 4.00 s"
