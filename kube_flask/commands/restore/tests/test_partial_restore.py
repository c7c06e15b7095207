"""`kube-flask restore`: the names that it accepts, and its cleanup, with a shell script in the place of kubectl."""

import io
import subprocess
from datetime import UTC, datetime
from signal import SIGINT, SIGTERM, raise_signal

import pytest
from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.restore.partial_restore import PartialRestore, next_steps, scratch_job
from kube_flask.commands.restore.restore_names import names
from kube_flask.commands.restore.restore_test import job_from
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.installation import Installation

pytestmark = pytest.mark.usefixtures("default_signals")

NOW = datetime(2026, 12, 20, 14, 2, 59, tzinfo=UTC)
KUBECTL = r"""
cd "$(dirname "$0")"; echo "$*" >> calls
case "$*" in
*"get pods"*) echo '{"items": [{"metadata": {"name": "pod", "labels": {"app.kubernetes.io/name": "postgres"}},
  "spec": {"containers": [{"name": "postgres"}]},
  "status": {"phase": "Running", "containerStatuses": [{"name": "postgres", "state": {"running": {}}}]}}]}';;
*"get cronjob a-restore-test"*)
  echo '{"spec": {"jobTemplate": {"spec": {"template": {"metadata": {"labels": {}},
    "spec": {"containers": [{"name": "shipper"}, {"name": "restore-test"}]}}}}}}';;
*"_restore $FAILS "*) [ -z "$SIGNAL" ] || { kill -"$SIGNAL" $PPID; exec sleep 9; }; echo "no luck" >&2; exit 1;;
*"_restore discard "*) none='{"exists": false}'; echo "${DISCARDED-$none}";;
*"_restore primary "*) echo a-postgres-1;;
*"_restore plan "*) for last; do :; done; echo "{\"request\": $last, \"target\": \"noon\"}";;
*"_restore export "*) echo "falling back to the backup F, because of I" >&2; echo manifest; head -c 300000 /dev/zero;;
*"_restore load "*) wc -c > loaded
  echo '{"owner": "shop", "tables": ["b.orders"], "left_out": [], "differences": [], "caution": "",
    "put_back": ["ALTER TABLE b.orders SET SCHEMA public;"]}';;
esac
"""


@pytest.mark.parametrize(
    ("table", "parts"),
    [
        ("shop.orders", ("shop", "", "orders")),
        ("my-shop.Sales.It's", ("my-shop", "Sales", "It's")),
        ('"a.b"."c ""d"".e"', ("a.b", "", 'c "d".e')),
    ],
)
def test_a_table_is_named_with_its_database(table, parts):
    assert tuple(names(table, None, None, NOW).values()) == (*parts, "restored_20261220_140259")


@pytest.mark.parametrize("table", ["", "orders", "a.b.c.d", "a..b", 'a."b', "a." + "b" * 64])
def test_a_bad_table_name_is_refused(table):
    with pytest.raises(ValueError, match=r"write DATABASE|longer than"):
        names(table, None, None, NOW)


def test_the_copy_of_a_database_gets_a_name_that_fits():
    assert names(None, "é" * 31, None, NOW)["new_name"] == "é" * 19 + "_restored_20261220_140259"


@pytest.fixture
def restore(tmp_path):
    (tmp_path / "kubectl").write_text(KUBECTL)
    installation = Installation(("sh", str(tmp_path / "kubectl")), "shops", "kind", "a")
    request = names("shop.orders", None, "b", NOW)
    return PartialRestore(
        Invocation(installation, Shell(tmp_path / "log")),
        request,
        Console(file=io.StringIO()),
        tmp_path / "log",
    )


def test_the_dump_reaches_the_primary_and_the_job_is_deleted(restore, tmp_path):
    assert restore.run() == 0
    assert int((tmp_path / "loaded").read_text()) == 300009
    assert "--namespace=shops delete job a-restore-" in (tmp_path / "calls").read_text().splitlines()[-1]
    assert "ALTER TABLE b.orders SET SCHEMA public;" in restore._console.file.getvalue()
    assert "Note: falling back to the backup F, because of I" in restore._console.file.getvalue()


@pytest.mark.parametrize(
    ("step", "signal", "deletes", "discards"),
    [
        ("plan", "", False, False),
        ("export", "", True, False),
        ("load", "", True, True),
        ("load", "TERM", True, True),
    ],
)
def test_a_failure_or_an_interrupt_cleans_up(restore, tmp_path, monkeypatch, step, signal, deletes, discards):
    monkeypatch.setenv("FAILS", step)
    monkeypatch.setenv("SIGNAL", signal)
    with pytest.raises(KeyboardInterrupt) if signal else pytest.raises(StepFailed, match=r"^no luck$"):
        restore.run()
    calls = (tmp_path / "calls").read_text()
    assert ("delete job" in calls, "_restore discard" in calls) == (deletes, discards)


def test_a_late_interrupt_names_the_copy_that_stays(restore, monkeypatch):
    for name, value in {"FAILS": "load", "SIGNAL": "TERM", "DISCARDED": '{"exists": true}'}.items():
        monkeypatch.setenv(name, value)
    assert restore.run() == 130
    assert "The load had finished, so the schema" in restore._console.file.getvalue()
    assert 'DROP SCHEMA "b" CASCADE;' in restore._console.file.getvalue()


@pytest.mark.parametrize("number", [SIGINT, SIGTERM])
def test_a_signal_during_the_start_of_a_step_leaves_no_process(restore, monkeypatch, number):
    loads = []

    class Interrupted(subprocess.Popen):
        def __init__(self, command, **options):
            super().__init__(command, **options)
            if "load" in command:
                loads.append(self)
                raise_signal(number)

    monkeypatch.setattr(subprocess, "Popen", Interrupted)
    with pytest.raises(KeyboardInterrupt):
        restore.run()
    [load] = loads
    assert load.returncode is not None
    assert load.stdin.closed


@pytest.mark.parametrize(
    ("differences", "says"),
    [
        ([], "privileges equal the backup's."),
        (["the rows of b.t"], "Differs from the backup: the rows of b.t"),
    ],
)
def test_the_verdict_and_the_sql_come_from_the_pod(differences, says):
    result = {"owner": "shop", "tables": ["b.t"], "origin": "public", "left_out": [], "caution": "mind"}
    result |= {"put_back": ["BEGIN;", "COMMIT;"], "differences": differences}
    lines = next_steps({"new_name": "b", "database": "shop"}, result, "psql")
    assert any(line.endswith(says) for line in lines[1:3])
    assert lines[3:5] == ["Next: psql", "If the original is gone, put the copy in its place:"]
    assert lines[5:8] == ["  BEGIN;", "  COMMIT;", "Caution: mind"]


@pytest.mark.parametrize("job_of", [scratch_job, job_from])
def test_only_the_pod_of_a_commands_job_has_the_label_that_argo_cd_tracks(job_of):
    labels = {"app.kubernetes.io/name": "restore-test", "app.kubernetes.io/instance": "shop"}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "shipper"}, {"name": "restore-test"}]},
    }
    job = job_of({"spec": {"jobTemplate": {"spec": {"template": template}}}}, "a")
    assert job["metadata"]["labels"] == {"app.kubernetes.io/name": "restore-test"}
    assert job["spec"]["template"]["metadata"]["labels"] == labels
