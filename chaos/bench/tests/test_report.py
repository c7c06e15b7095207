"""The benchmark's tables, chart and published pages."""

from dataclasses import replace

import pytest

from chaos.bench import records, report, tables
from chaos.bench.plan import IDLE, OURS, OVERHEAD, PATRONI, RECOVERY, ROUTES, SIZE
from chaos.bench.tests.made import SETUP, record, runs
from chaos.report.results import ReportError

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


def test_a_resumed_series_names_only_its_last_command():
    first = replace(BOTH[0], command="make bench ARGS='--runs 1'")
    assert "Measured with `make bench`." in tables.conditions([first, *BOTH])
    of_another_build = replace(first, setup=replace(SETUP, image="older"))
    assert "results/bench.jsonl" in tables.conditions([of_another_build, *BOTH])


def test_an_invalid_run_counts_only_with_its_lost_writes():
    invalid = record(
        "pod-lost", OURS, {"downtime": 9, "lost": 2}, invalid_because=("Busy.",), findings=("lost",)
    )
    text = report.page([*BOTH, invalid])
    assert "| primary pod killed | 0.60 s (max 0.70 s) | 3.60 s (max 4.20 s) | 6.0 | 2 / 2 | 2 / 0 |" in text
    assert "Invalid runs, which were repeated: 1. **Failed checks:** lost (kube-flask, pod-lost)." in text
    assert "Test CPU, 2 cores. Measured with `make bench`." in text


@pytest.mark.parametrize(
    ("fault", "ours", "patroni", "verdict"),
    [
        ("pod-lost", 0.5, 2.5, "met"),
        ("pod-lost", 0.5, 2.4, "**missed**: ratio below 5"),
        ("node-drained", 1.0, 9, "**missed**: not under 1 s"),
        ("node-cut", 4, 22, "met"),
    ],
)
def test_a_missed_target_is_named(fault, ours, patroni, verdict):
    assert tables.Comparison(fault, [ours], [patroni]).target == verdict


def test_the_page_says_where_patroni_is_better():
    ours = {"cores.instances": 0.02, "cores.poolers": 0.02, "memory_mb.instances": 90, "memory_mb.poolers": 9}
    text = report.page(
        [
            *runs("node-cut", OURS, [None]),
            *runs("node-cut", PATRONI, [20]),
            record(IDLE, OURS, ours, OVERHEAD),
            record(IDLE, PATRONI, {"cores.instances": 0.03, "memory_mb.instances": 100}, OVERHEAD),
            *(
                record("read-only", route, {"tps": tps}, OVERHEAD)
                for route, tps in zip(ROUTES, (1000, 600, 450, 500, 990), strict=True)
            ),
        ]
    )
    better = "write downtime (primary's node cut off); idle CPU; read-only throughput through the Service."
    assert f"**Patroni is better in:** {better}" in text
    assert "| read-only | 1,000 | 600 | 450 | 500 | 990 | 0.60 (**missed** 0.7) | 0.90 | 1 |" in text


def test_the_summary_leads_with_the_slowest_client_of_each_run():
    times = [{"connections": 3, "sessions": 9, "http": 4}, {"connections": 3, "sessions": 1, "http": 5}]
    ours = [record("pod-lost", OURS, {f"recovery.{k}": v for k, v in one.items()}, RECOVERY) for one in times]
    theirs = record("pod-lost", PATRONI, {"recovery.connections": 2, "recovery.sessions": 1}, RECOVERY)
    shown = [*BOTH, *ours, theirs]
    row = "| primary pod killed | 7.00 s (2) | 2.00 s (1) | 0.60 s (2) | 3.60 s (2) |"
    assert tables.summary(shown).splitlines()[2:] == [row]
    assert tables.patroni_is_better(shown) == ["recovery time (primary pod killed)"]
    assert "| Patroni | 2.00 s (max 2.00 s) | 1.00 s (max 1.00 s) |  | 1 | 0 |" in tables.recovery(shown)


def test_the_sizes_of_one_measurement_are_listed_together():
    cases = [("clone at 10 GB", 50), ("full backup at 2 GB", 7), ("clone at 2 GB", 9)]
    shown = [record(case, OURS, {"seconds": took}, SIZE) for case, took in cases]
    shown += [record("pod-lost at 2 GB", OURS, {"downtime": 1, "lost": 0, "redundancy": 8}, SIZE)]
    assert tables.size(shown).splitlines()[2:] == [
        "| clone | 2 GB | 9.00 s | 1 |",
        "| clone | 10 GB | 50.0 s | 1 |",
        "| full backup | 2 GB | 7.00 s | 1 |",
        "| primary pod killed | 2 GB | write downtime 1.00 s (max 1.00 s), healthy after 8.00 s, 0 lost writes | 1 |",
    ]


def test_a_new_build_hides_no_run_of_its_release():
    newer = runs("pod-lost", OURS, [0.4], setup=replace(SETUP, image="c"), at="2999")
    assert records.current([*newer, *BOTH]) == [*BOTH, *newer]


def test_runs_on_different_processors_are_not_mixed():
    newer = runs("pod-lost", OURS, [0.4], setup=replace(SETUP, processor="b"), at="2999")
    other = runs("node-cut", OURS, [4])
    assert records.current([*newer, *BOTH, *other]) == [*other, *newer]


@pytest.fixture
def root(tmp_path):
    for path in (tmp_path / "README.md", tmp_path / report.MANUAL, tmp_path / "docs/images/other"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(MARKED)
    return tmp_path


def test_publishing_keeps_each_run_of_the_newest_release_once(root):
    records.write(
        root / report.PUBLISHED,
        [*runs("pod-lost", OURS, [4], setup=replace(SETUP, release="1.1.0")), BOTH[0]],
    )
    report.publish(BOTH, root)
    assert records.read(root / report.PUBLISHED) == BOTH
    for page in ("README.md", report.MANUAL):
        text = (root / page).read_text()
        assert text.startswith("before\n")
        assert text.endswith(f"{report.END}\nafter\n")
        assert (tables.summary if page == "README.md" else tables.downtime)(BOTH) in text
    assert ">median 3.60 s<" in (root / "docs/images" / report.CHART).read_text()


def test_publishing_keeps_a_fault_that_the_new_release_has_not_measured(root):
    older = runs("node-cut", OURS, [4], setup=replace(SETUP, release="1.1.0"))
    records.write(root / report.PUBLISHED, older)
    report.publish(BOTH, root)
    assert records.read(root / report.PUBLISHED) == [*older, *BOTH]


def test_publishing_changes_nothing_if_a_page_has_no_markers(root):
    (root / "README.md").write_text("none")
    with pytest.raises(ReportError, match=r"README\.md must hold"):
        report.publish(BOTH, root)
    assert (root / report.MANUAL).read_text() == MARKED
    assert not (root / report.PUBLISHED).exists()
