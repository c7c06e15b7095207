"""`kube-flask report` when little can be collected. A complete report is in e2e/test_on_call.py."""

import base64
import json
import stat
import tarfile
from pathlib import Path

import pytest

from kube_flask.__main__ import main
from kube_flask.commands.report import command as report
from kube_flask.commands.report.redaction import Redactor
from kube_flask.commands.report.report_contents import Part

VALUE = "0123456789abcdef"
POD = {
    "metadata": {"name": "postgres-0", "labels": {"app.kubernetes.io/name": "postgres"}},
    "spec": {"containers": [{"name": "postgres"}], "volumes": [{"secret": {"secretName": "kube-flask"}}]},
    "status": {
        "phase": "Running",
        "containerStatuses": [
            {"name": "postgres", "image": "pg:1", "state": {"waiting": {}}, "lastState": {"terminated": {}}}
        ],
    },
}
SECRET = {"data": {"peer-token": base64.b64encode(VALUE.encode()).decode()}}
KUBECTL = f"""
case "$*" in
  *"get pods"*json) echo '{json.dumps({"items": [POD]})}';;
  *"get secret kube-flask"*) echo '{json.dumps(SECRET)}';;
  *"logs postgres-0 --container=postgres"*--previous) printf 'crashed with {VALUE}\\t\\033[2J\\n';;
  *) echo 'Error from server (Forbidden): {VALUE}' >&2; exit 1;;
esac"""
"""A cluster with a crashing pod, and a user who may do almost nothing."""


def test_what_cannot_be_collected_is_listed_and_does_not_stop_the_report(installed, capsys):
    installed("sh", "-c", KUBECTL, "kubectl")
    assert main(["report", "--out", "r.tar.gz"]) == 0
    with tarfile.open("r.tar.gz") as tar:
        files = {one.name.partition("/")[2]: tar.extractfile(one).read().decode() for one in tar}
    assert stat.S_IMODE(Path("r.tar.gz").stat().st_mode) == 0o600
    assert files["logs/postgres-0/postgres.previous.log"] == "crashed with [redacted]\t\\x1b[2J\n"
    assert "- status/events.txt: Error from server (Forbidden): [redacted]" in files["README.txt"]
    assert VALUE not in "".join(files.values())
    printed = capsys.readouterr().out
    for remark in (report.USERS_DATA, report.UNKNOWN_VALUES):
        assert remark in printed
        assert remark in files["README.txt"]


def test_an_existing_file_stays(installed, capsys):
    installed("false")
    Path("r.tar.gz").write_text("mine")
    assert main(["report", "--out", "r.tar.gz"]) == 1
    assert (Path("r.tar.gz").read_text(), "File exists" in capsys.readouterr().err) == ("mine", True)


def test_ctrl_c_leaves_no_file(installed, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    installed("false")
    monkeypatch.setattr(report, "collect", interrupt)
    assert main(["report", "--out", "r.tar.gz"]) == 130
    assert not Path("r.tar.gz").exists()


def test_a_long_log_keeps_its_end_and_is_redacted_before_the_cut(monkeypatch):
    monkeypatch.setattr(report, "FILE_CHARACTERS", 40)
    log = "old\n" * 50 + "ALTER ROLE a PASSWORD 'long enough to be cut\n\thunter2'\nnewest\n"
    [text] = report.collect([Part("a.log", lambda: log)], Redactor())[0].values()
    assert text == "[older lines were left out]\nnewest\n"


def test_nothing_is_begun_after_the_deadline():
    assert report.collect([Part("a", pytest.fail)], Redactor(), deadline_s=-1) == (
        {},
        ["a: skipped after -1 s"],
    )


def test_a_dash_does_not_become_a_file_name(capsys):
    with pytest.raises(SystemExit):
        main(["report", "--out", "-"])
    assert "--out needs a file name" in capsys.readouterr().err
