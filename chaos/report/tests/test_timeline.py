import re
from dataclasses import replace
from typing import Any
from xml.etree import ElementTree

import pytest

from chaos.report.tests.simulator import BACK, failover
from kube_flask.chaos.events import Decision, Event, FaultMark, Health, Operation, PoolView, Read, Sample
from kube_flask.chaos.report.timeline import Lane, Scene, draw, notes, scenes, short


def mark(name: str, action: Any, at: float) -> FaultMark:
    return FaultMark(name, action, at, "x")


def write(at: float, outcome: Any = "ok", workload: str = "pgpool") -> Operation:
    return Operation(workload, f"{workload}{at}", at, at, at + 0.1, outcome)


def sample(at: float, role: Any, streaming: int = 1, **more: Any) -> Sample:
    return Sample("a", at, 0.0, role, 4, streaming=streaming, **more)


def only(*events: Event) -> Scene:
    """Return the scene of a fault at t=10 amid steady writes, with these extra events."""
    written = [write(number / 2) for number in range(10, 40)]
    [scene] = scenes([*written, mark("f", "inject", 10), *events])
    return scene


def lane(scene: Scene, name: str) -> Lane:
    return next(lane for lane in scene.lanes if lane.name == name)


def spans(scene: Scene, name: str) -> list[tuple[float, float, str]]:
    return [(round(span.begin, 2), round(span.end, 2), span.kind) for span in lane(scene, name).spans]


def test_overlapping_faults_share_a_scene_and_unmatched_heals_are_dropped() -> None:
    marks = [mark("a", "inject", 1), mark("b", "inject", 2), mark("a", "heal", 3), mark("b", "heal", 4)]
    later = [mark("z", "heal", 5), mark("c", "inject", 6), mark("c", "heal", 7)]
    found = scenes([write(at) for at in range(9)] + later + marks)
    assert [scene.title for scene in found] == ["a on x, b on x", "c on x"]


def test_scene_times_count_from_the_injection() -> None:
    [scene] = scenes(failover(1, gap=3.0))
    assert scene.title == "pod-lost on postgres-0"
    paused = {found[1] for each in scene.lanes if (found := re.fullmatch(r"(.+): \d\.\d\d s", each.name))}
    assert paused == {"pgpool", "direct", "todos", "pgpool-read"}
    assert 3.0 < scene.longest < 4.5
    hit, recovered = lane(scene, "pod-lost").spans
    assert (hit.begin, hit.end, recovered.begin) == (0, BACK + 2, BACK + 2)


def test_probe_writes_appear_as_ticks_in_their_instances_lane() -> None:
    [scene] = scenes(failover(1))
    old, new, other = (lane(scene, f"postgres-{number}") for number in range(3))
    assert all(at < 0 for at in old.ticks)
    assert min(new.ticks) > 2
    assert not other.ticks


def test_scene_ends_at_the_next_fault() -> None:
    second = [mark("pgpool-lost", "inject", 5030.0), mark("pgpool-lost", "heal", 5031.0)]
    first, last = scenes([*failover(1), *second])
    assert first.end <= 20
    assert last.title == "pgpool-lost on x"


def test_history_without_faults_has_one_scene_unless_it_has_no_operations() -> None:
    [scene] = scenes([event for event in failover(1) if not isinstance(event, FaultMark)])
    assert scene.title == "no fault"
    assert scene.longest > 3
    assert scenes(failover(1)[:1]) == []


def test_fault_lane_extends_until_the_cluster_is_healthy() -> None:
    scene = only(mark("f", "heal", 12), Health(13, ("late",)), Health(14, ()))
    assert spans(scene, "f") == [(0, 2, "fault"), (2, 4, "recovery")]


def test_workload_that_never_recovers_has_open_ended_downtime() -> None:
    scene = only(write(9.5, workload="w"), write(11, "fail", "w"), write(14, "fail", "w"))
    assert lane(scene, "w: more than 10.00 s").spans[0].kind == "pause"


def test_equal_samples_are_merged_and_old_samples_expire() -> None:
    seen = [sample(10, "standby"), sample(11, "standby"), sample(12, "primary", 2), sample(14, "silent")]
    assert spans(only(*seen), "a") == [
        (0, 2, "standby"),
        (2, 3.5, "primary"),
        (4, 5.5, "silent"),
    ]


def test_non_streaming_standby_and_on_node_samples_are_shown_separately() -> None:
    scene = only(sample(10, "standby", 0), sample(10, "primary", where="node"))
    assert spans(scene, "a")[0][2] == "lagging"
    assert spans(scene, "a, on its node")[0][2] == "primary"


def test_pgpool_lane_shows_its_primary_or_none() -> None:
    views = [
        PoolView("p", 10, {"a": "up"}, {"a": "primary"}),
        PoolView("p", 11, {"a": "down"}, {"a": "primary"}),
        PoolView("p", 12, error="timed out"),
    ]
    found = lane(only(*views), "p").spans
    assert [span.texts[0] for span in found] == ["primary a", "no primary", "no answer"]


@pytest.mark.parametrize(("value", "kind"), [("pgpool9.0", "absent"), ("pgpool19.5", "ok"), ("other", "ok")])
def test_a_read_must_show_what_was_acknowledged_before_it_was_sent(value: str, kind: str) -> None:
    scene = only(Read("pgpool-read", value, 10.0, 10.1, 10.55, "ok", found=False))
    assert [of for at, latency, of in scene.dots if round(latency, 2) == 0.55] == [kind]


@pytest.fixture(scope="module")
def scene() -> Scene:
    return scenes(failover(2))[0]


@pytest.fixture(scope="module")
def svg(scene: Scene) -> str:
    return draw(scene)


def test_svg_is_reproducible_and_its_ids_are_prefixed(svg: str) -> None:
    again = draw(scenes(failover(2))[0], "other")
    assert re.sub('(id="|#)timeline-', r"\1other-", svg) == again
    assert not set(re.findall(r'\bid="([^"]+)"', svg)) & set(re.findall(r'\bid="([^"]+)"', again))


def test_svg_is_small_and_self_contained(svg: str) -> None:
    assert len(svg) < 300_000
    assert not re.search(r'(href="|url\()(?!#)', svg)
    assert "20" + "26" not in svg  # the SVG does not contain the year of its creation


def test_svg_labels_are_text(svg: str) -> None:
    texts = {element.text for element in ElementTree.fromstring(svg).iter("{http://www.w3.org/2000/svg}text")}
    assert {"pod-lost", "postgres-0", "standby, timeline 5, epoch 15"} <= texts
    assert any(text and re.fullmatch(r"pgpool: [0-9.]+ s", text) for text in texts)


@pytest.fixture(scope="module")
def odd(scene: Scene) -> str:
    """A standalone chart with markup in a lane's name and more dots than any real run has."""
    dots = tuple((number / 1000, 0.02, "ok") for number in range(15_000))
    return draw(replace(scene, dots=dots, lanes=(Lane("$\\frac$ <script> $x$", ()),)), listed=True)


def test_many_dots_become_an_image(odd: str) -> None:
    assert "data:image/png" in odd
    assert len(odd) < 300_000


def test_names_are_text_and_neither_formulas_nor_tags(odd: str) -> None:
    assert "<script>" not in odd


def test_standalone_chart_lists_its_decisions(odd: str) -> None:
    assert "3. +0.40 s postgres-1: stands with epoch 15" in odd


# Log lines captured from pods on kind.
PING = (
    'repmgrd WARNING: unable to ping "host=postgres-1.postgres.kube-flask.svc.cluster.local port=5432 user=repmgr'
    ' passfile=/run/postgresql/pgpass connect_timeout=1 dbname=repmgr"'
)
SHUTDOWN = (
    "pgpool main: === Failover done. shutdown host postgres-1.postgres.kube-flask.svc.cluster.local(5432) ==="
)
CUT = 'ha.pool WARNING: decision {"at": "2026'


@pytest.mark.parametrize(
    ("text", "brief", "important"),
    [
        (PING, "repmgrd WARNING: unable to ping postgres-1", False),
        (SHUTDOWN, "pgpool main: === Failover done. shutdown host postgres-1 ===", True),
        (CUT, CUT, True),
        (*["WARNING ha.pool: decision attach postgres-1: it streams (rule 7)"] * 2, True),
        (*["ha.pool: postgres-1 is primary of epoch 2; pgpool has no primary"] * 2, False),
        ("anything else", "anything else", False),
    ],
)
def test_log_line_is_shortened_and_classified(text: str, brief: str, important: bool) -> None:
    [note] = notes([Decision("a", 1, text)])
    assert (note.text, note.is_change) == (brief, important)


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("pgpool-54f865c787-lfrj5", "pgpool lfrj5"),
        ("postgres-0", "postgres-0"),
        ("kube-flask-worker2", "kube-flask-worker2"),
        ("postgres-1<>postgres-0", "postgres-1<>postgres-0"),
    ],
)
def test_pod_name_is_shown_without_its_replicaset_hash(name: str, shown: str) -> None:
    assert short(name) == shown


def test_repeated_lines_of_one_source_are_merged() -> None:
    decisions = [
        Decision("a", 1, "waits"),
        Decision("b", 2, "votes"),
        Decision("a", 3, "waits"),
        Decision("a", 4, "goes"),
    ]
    assert [(n.number, n.source, n.text, n.times) for n in notes(decisions)] == [
        (1, "a", "waits", 2),
        (2, "b", "votes", 1),
        (3, "a", "goes", 1),
    ]
