from itertools import combinations
from pathlib import Path
from typing import Any

import pytest
import yaml

from kube_flask.chaos.clients.application import CONNECT
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.experiment import Experiment, ExperimentError, load, names
from kube_flask.chaos.faults.logins import LOGIN_FAULTS
from kube_flask.chaos.faults.name_servers import DNS_FAULTS
from kube_flask.chaos.faults.pages import PAGE_FAULTS
from kube_flask.chaos.faults.plan import clash
from kube_flask.chaos.targets.clients import SUMMARIES
from kube_flask.chaos.targets.dsn import KIND as COMMAND
from kube_flask.chaos.targets.dsn import WORKLOADS
from kube_flask.chaos.targets.health import Server
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kubernetes import Snapshot, aim

KINDS = KindTarget.kinds
UNAIMED = {COMMAND, *LOGIN_FAULTS, *PAGE_FAULTS, *DNS_FAULTS}
EVERY = pytest.mark.parametrize("experiment", [load(name) for name in names()], ids=names())
GOOD: dict[str, Any] = {"name": "x", "promise": "Nothing is lost.", "workloads": {"pgpool": 20}}


def written(folder: Path, **change: Any) -> str:
    path = folder / "x.yaml"
    path.write_text(yaml.safe_dump(GOOD | change))
    return str(path)


def complaint(folder: Path, **change: Any) -> str:
    with pytest.raises(ExperimentError) as raised:
        load(written(folder, **change))
    return str(raised.value).removeprefix(f"{folder}/")


@EVERY
def test_every_experiment_loads(experiment: Experiment) -> None:
    assert experiment.promise.endswith(".")
    assert experiment.bounds


def test_yaml_key_on_is_not_parsed_as_a_boolean(tmp_path: Path) -> None:
    path = tmp_path / "x.yaml"
    path.write_text("{name: x, promise: p, workloads: {pgpool: 1}, faults: [{kind: pod-lost, on: primary}]}")
    assert load(str(path)).faults[0].on == "primary"


def test_a_bound_may_be_a_named_deadline(tmp_path: Path) -> None:
    experiment = load(written(tmp_path, bounds={"write_gap": "promoted", "read_gap.pgpool": 2}))
    assert experiment.bounds == {"write_gap": DEADLINES.promoted, "read_gap.pgpool": 2}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"workloads": {"pgpool": 0}}, "workloads.pgpool is 0, it must be a number above 0."),
        ({"workloads": {}}, "workloads is {}, it must be a mapping of workloads to operations per second."),
        ({"promise": None}, "promise is None, it must be one sentence that states the guarantee under test."),
        ({"name": "y"}, "name is y, it must be x like the file."),
        (
            {"fault": []},
            "fault is an unknown key; valid keys: name, promise, workloads, steady_s, faults, bou",
        ),
        ({"faults": [{"kind": "a"}]}, "faults.0.on is missing, it must be a role such as primary, or a name"),
        (
            {"faults": [{"kind": "a", "on": "b", "hold_s": -1}]},
            "faults.0.hold_s is -1, it must be seconds, 0",
        ),
        (
            {"faults": [{"kind": "a", "on": "b", "hold": 1}]},
            "faults.0.hold is an unknown key; valid keys: kind,",
        ),
        (
            {"faults": [{"kind": "a", "on": "b", "then_s": 1}]},
            "faults.0.then_s counts from the previous fault, but there is none; use after_s",
        ),
        ({"faults": [3]}, "faults.0 is 3, it must be {kind, on, after_s, hold_s}."),
        ({"bounds": {"write_gap": "soon"}}, "bounds: 'soon' must be seconds or one of api_call, service, "),
        (
            {"bounds": {"gap": 1}},
            "bounds.gap is unknown, it must be write_gap, read_gap, either with .WORKLOAD",
        ),
        ({"bounds": {"ended_sessions": 0}}, "bounds.ended_sessions needs a workload such as pgpool-patient."),
        ({"timeout_s": 11}, "timeout_s is 11, it must be seconds, above 0 and at most 10."),
        ({"load_mb": 0}, "load_mb is 0, it must be megabytes, at least 1."),
        (
            {"bounds": {"write_gap.todos": 1}},
            "bounds.write_gap.todos refers to a workload that the experiment does not",
        ),
        (
            {"targets": {"redundancy": {"must": {"p50": 2}}}},
            "targets.redundancy.must.p95 is missing, it must be",
        ),
        (
            {"targets": {"redundancy": {"must": {"p50": 2, "p95": 1}}}},
            "targets.redundancy.must: p95 must be at ",
        ),
        (
            {"load": "rain"},
            "load is 'rain', it must be one of savepoints, transaction, prepared, ddl, clone, bulk-import, ",
        ),
        ({"targets": {"redundancy": 2}}, "targets.redundancy is 2, it must be {must: {p50, p95}, aim: {p50,"),
    ],
)
def test_validation_error_names_the_key_and_the_expected_value(
    tmp_path: Path, change: dict[str, Any], message: str
) -> None:
    assert complaint(tmp_path, **change).startswith(f"x.yaml: {message}")


def test_invalid_yaml_is_reported_with_the_file_name(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text("faults: [")
    with pytest.raises(ExperimentError, match=r"x\.yaml: is not valid YAML at line 1"):
        load(str(tmp_path / "x.yaml"))


def test_yaml_that_is_not_a_mapping_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text("- quiet")
    with pytest.raises(ExperimentError, match=r"x\.yaml must be a mapping with the keys name, promise"):
        load(str(tmp_path / "x.yaml"))


def test_unknown_name_suggests_the_nearest_or_lists_all() -> None:
    with pytest.raises(ExperimentError, match=r"There is no experiment pod-lots; did you mean pod-lost\?"):
        load("pod-lots")
    with pytest.raises(ExperimentError, match=r"choose one of agent-killed, .* or give a \.yaml"):
        load("zzz")


@EVERY
def test_every_experiment_uses_known_workloads_and_faults(experiment: Experiment) -> None:
    assert set(experiment.workloads) <= {*SUMMARIES, *WORKLOADS, CONNECT}
    for step in experiment.faults:
        assert step.kind in {*KINDS, *UNAIMED}
        assert step.kind == COMMAND or step.hold_s > 0 or KINDS[step.kind].heals_itself


@EVERY
def test_every_experiments_roles_resolve_on_a_healthy_cluster(experiment: Experiment) -> None:
    seats = [Server(f"postgres-{n}", "standby" if n else "primary", streaming=n) for n in range(3)]
    pod_nodes = {seat.name: f"w{n}" for n, seat in enumerate(seats)}
    cast = Snapshot(seats, pod_nodes, {"pgpool-a": "w0", "pgpool-b": "w1"}, ["cp", "w0", "w1", "w2"])
    for step in experiment.faults:
        if step.kind not in UNAIMED:
            assert aim(cast, KINDS[step.kind].aims_at, step.on)


@EVERY
def test_no_fault_of_an_experiment_keeps_another_from_being_healed(experiment: Experiment) -> None:
    steps = [step for step in experiment.faults if step.kind != COMMAND]
    for one, other in combinations(steps, 2):
        together = other.after_s <= one.after_s + one.hold_s and one.after_s <= other.after_s + other.hold_s
        assert not (together and clash((one.kind, one.on), (other.kind, other.on)))


@pytest.mark.parametrize("name", ["pod-lost", "node-cut", "pgpool-lost"])
def test_pgbouncer_variant_has_the_same_faults_and_bounds(name: str) -> None:
    plain, pooled = load(name), load(f"pooled-{name}")
    assert pooled.faults == plain.faults
    assert pooled.bounds == {gap: bound for gap, bound in plain.bounds.items() if gap != "read_gap"}


def test_share_scales_rates_but_keeps_every_workload() -> None:
    full = load("pod-lost")
    slowed = full.slowed(0.25).workloads
    assert set(slowed) == set(full.workloads)
    assert (slowed["pgpool"], slowed["todos-read"]) == (full.workloads["pgpool"] / 4, 1)


def test_hold_and_bound_can_be_overridden() -> None:
    command = load("command").adjusted(20, 60)
    assert (command.name, command.faults[0].hold_s) == ("command-held-20s", 20)
    assert command.bounds == {"write_gap": 60, "read_gap": 60}
    pod_lost = load("pod-lost")
    assert pod_lost.adjusted(None, None) == pod_lost
    assert pod_lost.adjusted(None, 7).bounds == {**pod_lost.bounds, "write_gap": 7, "read_gap": 7}


def test_overridden_load_size_is_part_of_the_name() -> None:
    slow = load("disks-slow")
    assert slow.sized(None) == slow.sized(2048) == slow
    assert (slow.sized(100).name, slow.sized(100).load_mb) == ("disks-slow-100mb", 100)
    with pytest.raises(ExperimentError, match="blackout has no bulk load"):
        load("blackout").sized(100)


def test_overridden_load_is_part_of_the_name() -> None:
    blackout = load("blackout")
    assert blackout.under(None) == blackout.under("savepoints") == blackout
    assert (blackout.under("ddl").name, blackout.under("ddl").load) == ("blackout-ddl", "ddl")
