"""When `deploy` waits, fails and succeeds. The installation's answers are scripted, on a simulated clock."""

import hashlib
import json
from types import SimpleNamespace

import pytest

from ha.backup.failure import failed
from ha.backup.repository_config import Repository
from ha.backup.restore.empty_start import _refusal
from ha.status.client_access import access_problems
from ha.status.model import InstanceStatus, Replica
from kube_flask.base import waiting
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.deploy import first_backup, objects, readiness, reasons
from kube_flask.commands.deploy.first_backup import PATIENCE_S, Pending
from kube_flask.installation import status
from kube_flask.installation.ha_report import HaReport
from kube_flask.installation.installation import Installation
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.backup import Backup

MISSING = failed(OSError("<Code>NoSuchBucket</Code>"), Repository("s3", "typo", "s3.example.test"))
READY = "the database is ready"


def report(*nodes, why=None, workload=(), warnings=()):
    named = [{"name": f"shop-postgres-{number}", **node} for number, node in enumerate(nodes)]
    if why is None:
        why = [] if nodes[0].get("role") == "primary" else ["no instance is primary"]
    return json.dumps({"nodes": named, "why": [*why, *workload], "workload": workload, "warnings": warnings})


def primary(**backup):
    return report({"role": "primary", "backup": {"last": None, "running": "", "error": "", **backup}})


WAITING = report({"role": "down", "note": f"the volumes are empty: {MISSING}"}, {"error": "no answer"})


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (primary(), Pending()),
        (primary(error=MISSING), Pending(MISSING)),
        (primary(error=MISSING, exists=False), Pending(MISSING)),
        (primary(error=MISSING, exists=True), Pending(MISSING, is_first=False)),
        (primary(running="full"), None),
        (primary(running="full", error=MISSING), None),
        (primary(last=1), None),
        (primary(last=1, error=MISSING), None),
        (report({"role": "primary", "backup": None}), None),
        ("", None),
    ],
)
def test_only_a_primary_without_any_backup_is_awaited(output, expected):
    assert first_backup.pending(HaReport.parse(output)) == expected


@pytest.mark.parametrize(
    ("output", "is_error"),
    [
        (WAITING, True),
        (report({"role": "down", "note": "checking the backup repository"}, {}), False),
        (
            report(
                {"role": "primary"}, {"role": "down", "note": f"the restore failed: {MISSING}"}, why=["a"]
            ),
            False,
        ),
        ("no postgres pod is running", False),
    ],
)
def test_only_the_repositorys_error_explains_a_missing_primary(output, is_error):
    assert reasons.why_unhealthy(HaReport.parse(output)).is_error == is_error


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Return a function that waits for an installation. Its arguments are the answers at each time."""
    run = SimpleNamespace(
        now=0.0, asked=0, shown=[], deleted=[], revision="new", phase="Running", is_forbidden=False
    )

    def sleep(seconds):
        run.now += seconds

    clock = SimpleNamespace(monotonic=lambda: run.now)
    monkeypatch.setattr(waiting, "time", clock)
    monkeypatch.setattr(readiness, "time", clock)
    monkeypatch.setattr(waiting, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=sleep)))
    monkeypatch.setattr(status, "start_problems", lambda *_: [])

    def kubectl(_, verb, resource, *arguments, **__):
        if verb == "delete":
            if run.is_forbidden:
                raise KubectlError([], "no right", 1, stderr="(Forbidden)")
            run.deleted.append(arguments[0])
            run.revision = "new"
        elif resource == "configmap":
            return json.dumps({"data": {"databases.json": "{}"}})
        elif resource == "statefulsets,pods":
            state = {"observedGeneration": 1, "updateRevision": "new"}
            owner = {
                "kind": "StatefulSet",
                "metadata": {"name": "shop-postgres", "generation": 1},
                "status": state,
            }
            metadata = {
                "name": "shop-postgres-0",
                "labels": {"controller-revision-hash": run.revision},
                "ownerReferences": [{"name": "shop-postgres"}],
            }
            spec = {"containers": [{"name": "postgres"}]}
            pod = {"kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": run.phase}}
            return json.dumps({"items": [owner, pod]})
        return ""

    monkeypatch.setattr(Kubectl, "run", kubectl)

    def wait(ha_status, *, ready_at=0, volume_at=0, kind="volume", timeout_s=900, **options):
        def workload(name, at):
            counts = {"replicas": 1, "updatedReplicas": 1, "readyReplicas": int(run.now >= at)}
            metadata = {"name": name, "namespace": "shop", "generation": 0}
            return {"kind": "StatefulSet", "metadata": metadata, "spec": {"replicas": 1}, "status": counts}

        def ask(*_):
            run.asked += 1
            return ha_status(run.now), True

        times = {"shop-postgres": ready_at, "shop-backup": volume_at}
        monkeypatch.setattr(
            objects, "live", lambda *_: objects.by_key(workload(*each) for each in times.items())
        )
        monkeypatch.setattr(status, "ha_status", ask)
        shell = Shell(tmp_path / "log", run.shown.append, run.shown.append)
        installation = Installation(("kubectl",), "shop", "a cluster", "shop")
        return readiness.wait(
            shell, installation, Settings(backup=Backup(kind=kind)), [], timeout_s, **options
        )

    run.wait = wait
    return run


@pytest.mark.parametrize(
    ("output", "kind"),
    [(primary(last=1, error=MISSING), "volume"), (primary(running="full"), "volume"), (primary(), "none")],
)
def test_nothing_is_added_to_a_deploy_that_has_or_needs_no_backup(deploy, output, kind):
    assert deploy.wait(lambda _: output, kind=kind) == READY
    assert (deploy.now, deploy.asked, deploy.shown) == (0, 1, [])


@pytest.mark.parametrize(("timeout_s", "ends_at"), [(900, PATIENCE_S), (20, 20)])
def test_a_lasting_error_is_shown_at_once_and_then_fails(deploy, timeout_s, ends_at):
    with pytest.raises(StepFailed, match="the first backup cannot begin") as failure:
        deploy.wait(lambda _: primary(error=MISSING), timeout_s=timeout_s)
    assert MISSING in str(failure.value)
    assert deploy.shown == [f"waiting for the first backup to begin: {MISSING}"]
    assert deploy.now == pytest.approx(ends_at, abs=readiness.POLL_S)


def test_an_outage_after_a_restart_only_warns_if_backups_exist(deploy):
    assert deploy.wait(lambda now: primary(error=MISSING * (now > 10), exists=now > 14)) == READY
    assert deploy.shown[-1] == f"warning: backups exist, but no new ones are made: {MISSING}"
    assert deploy.now < 20


def test_a_silent_repository_that_has_backups_delays_deploy_only_briefly(deploy):
    assert deploy.wait(lambda _: primary(exists=True)) == READY
    assert "has not read the repository yet" in deploy.shown[-1]
    assert deploy.now == first_backup.READ_S


def test_a_status_that_fails_does_not_hide_the_error(deploy):
    with pytest.raises(StepFailed, match="does not exist"):
        deploy.wait(lambda now: primary(error=MISSING) if now < 10 else "`ha status` failed")


def test_an_endpoint_that_drops_packets_is_not_taken_for_a_slow_one(deploy):
    with pytest.raises(StepFailed, match="cannot be reached"):
        deploy.wait(lambda now: primary(error="cannot be reached" * (now > 550)))


def test_an_error_that_ends_does_not_fail(deploy):
    assert deploy.wait(lambda now: primary(error=MISSING) if now < 170 else primary(running="full")) == READY
    assert deploy.now == 170


@pytest.mark.parametrize("timeout_s", [900, 20])
def test_a_slow_repository_does_not_fail(deploy, timeout_s):
    assert deploy.wait(lambda _: primary(), timeout_s=timeout_s) == READY
    assert deploy.shown[-1].startswith("note: no backup is confirmed yet")


def test_instances_that_wait_for_the_repository_fail_long_before_the_timeout(deploy):
    with pytest.raises(
        StepFailed, match=r"postgres-0: the volumes are empty.*bucket typo at s3.example.test"
    ):
        deploy.wait(lambda _: WAITING, ready_at=9999)
    assert deploy.now == PATIENCE_S


def starting(note):
    return report({"role": "starting", "note": note}, {"role": "empty", "note": "waiting for a primary"})


HAS_BACKUPS = starting(f"the restore failed: {_refusal([SimpleNamespace(lineage='a', why='')])}")


def test_a_decision_that_only_a_person_can_make_ends_the_wait_at_once(deploy):
    with pytest.raises(StepFailed, match="has backups, the newest in a") as failure:
        deploy.wait(lambda _: HAS_BACKUPS, ready_at=9999)
    assert (deploy.now, deploy.deleted) == (0, [])
    assert "wait again" not in failure.value.advice


@pytest.mark.parametrize(
    ("phase", "before", "is_replaced"),
    [
        ("Pending", "no postgres pod is running", True),
        ("Running", HAS_BACKUPS, True),
        ("Running", WAITING, True),
        ("Running", starting("restoring a to latest"), False),
        ("Running", primary(last=1), False),
    ],
)
def test_only_pods_that_cannot_start_with_the_previous_settings_are_replaced(
    deploy, phase, before, is_replaced
):
    deploy.phase, deploy.revision = phase, "old"
    assert (
        deploy.wait(lambda now: primary(last=1) if deploy.deleted or now > 50 else before, ready_at=60)
        == READY
    )
    assert deploy.deleted == ["shop-postgres-0"] * is_replaced


def test_without_the_right_to_replace_them_the_command_is_named(deploy):
    deploy.revision, deploy.is_forbidden = "old", True
    with pytest.raises(StepFailed, match="previous settings") as failure:
        deploy.wait(lambda _: WAITING, ready_at=9999)
    assert (failure.value.advice, deploy.now) == ("kubectl -n shop delete pod shop-postgres-0", 0)


def test_a_slow_second_attempt_is_shown_in_a_short_line_and_does_not_fail(deploy):
    again = starting(f"restoring a to latest again; the last attempt failed: {MISSING}")
    answers = {0: WAITING, 20: again, 800: primary(last=1)}
    assert deploy.wait(lambda now: answers[max(at for at in answers if at <= now)], ready_at=800) == READY
    assert "shop-postgres-0: restoring a to latest again" in deploy.shown[1]
    assert len(deploy.shown[1]) < 220


def setting_up(settings, *obstacles, **more):
    pending = {"settings": hashlib.sha256(settings).hexdigest(), "obstacles": obstacles}
    return report({"role": "primary", "pending": pending}, **more)


def test_ready_only_once_the_primary_has_applied_these_roles(deploy):
    answers = {0: setting_up(b"earlier"), 20: setting_up(b"{}", "role a: no Secret"), 60: setting_up(b"{}")}
    assert deploy.wait(lambda now: answers[max(at for at in answers if at <= now)]) == READY
    assert deploy.now == 60


def test_many_databases_may_take_long(deploy):
    slow = setting_up(b"earlier", why=["the primary is still setting up database a and 199 more"])
    assert deploy.wait(lambda now: slow if now < 700 else setting_up(b"{}")) == READY


def test_a_role_that_never_gets_its_password_fails(deploy):
    with pytest.raises(StepFailed, match="role a: no Secret"):
        deploy.wait(lambda _: setting_up(b"{}", "role a: no Secret"))


def test_every_warning_is_printed_and_clients_problems_are_not_awaited(deploy):
    result = deploy.wait(lambda _: setting_up(b"earlier", workload=["full"], warnings=["a", "b"]))
    assert result == "the rollout is done, but clients are not served"
    assert deploy.shown == ["warning: full", "warning: a", "warning: b"]


def test_nothing_is_reported_of_data_that_a_refresh_is_about_to_replace(deploy):
    assert deploy.wait(lambda _: setting_up(b"{}", warnings=["a"]), is_final=False) != READY
    assert deploy.shown == []


def test_a_standby_that_lags_neither_delays_deploy_nor_skips_its_checks(deploy):
    feeding = InstanceStatus("a-0", role="primary", replicas=(Replica("a-1", "quorum", 2 * 10**9),))
    [(behind, _)] = access_problems([feeding, InstanceStatus("a-1")], [])
    assert deploy.wait(lambda now: setting_up(b"{}" if now >= 20 else b"earlier", workload=[behind])) == READY
    assert (deploy.now, deploy.shown[-1]) == (20, f"warning: {behind}")


def test_the_error_that_keeps_the_roles_from_being_applied_is_shown(deploy):
    with pytest.raises(StepFailed, match="applying the roles and databases: a lock timeout"):
        deploy.wait(lambda _: setting_up(b"earlier", "a lock timeout"))


def test_a_backup_volume_may_take_long_to_start(deploy):
    def answer(now):
        return WAITING if now < 640 else primary(running="full")

    assert deploy.wait(answer, volume_at=600, ready_at=650) == READY


def test_a_long_restore_with_occasional_errors_does_not_fail(deploy):
    def answer(now):
        return (
            primary(last=1) if now >= 800 else WAITING if now % 200 < 100 else report({"note": "restoring"})
        )

    assert deploy.wait(answer, ready_at=800) == READY
