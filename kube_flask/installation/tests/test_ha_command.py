"""`run_ha` with real processes: a kubectl that runs the pod's shell on this machine, and a small `ha`."""

import json
import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kube_flask.installation.ha_command import flags, usable

KUBECTL = r"""
case "$*" in *"get pods"*) exec cat "$HERE/pods";; *" $DOWN "*) echo "no route to host" >&2; exit 1;; esac
while [ "$1" != -- ]; do shift; done; shift; exec "$@"
"""
HA = r"""#!/bin/sh
echo "$*" >> "$HERE/ran"
trap 'echo "ha test: cancelled" >&2; exit 130' INT
case "$1" in
ask) printf 'Type it: '; read -r answer; echo "ha test: got $answer"; echo oops >&2; exit 3;;
wait) echo waiting; while :; do sleep 0.05; done;;
cut) kill -KILL $PPID;;
old) echo "ha: error: unrecognized arguments: --ask" >&2; exit 2;;
esac
"""
COMMAND = """
import os, pathlib, sys
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.ha_command import run_ha
from kube_flask.installation.installation import Installation
here = pathlib.Path(os.environ["HERE"])
invocation = Invocation(Installation(("sh", str(here / "kubectl")), "shop", "test"), Shell(here / "log"))
try:
    sys.exit(run_ha(invocation, sys.argv[1:], asks=sys.argv[1] == "ask"))
except StepFailed as error:
    sys.exit(str(error))
"""


def pod(name, *, ready=True, state="running", **metadata):
    labels = {"app.kubernetes.io/name": name.rpartition("-")[0]}
    return {
        "metadata": {"name": name, "labels": labels, **metadata},
        "spec": {"containers": [{"name": "mesh"}, {"name": "postgres"}]},
        "status": {
            "conditions": [{"type": "Ready", "status": str(ready)}],
            "containerStatuses": [
                {"name": "mesh", "state": {"running": {}}},
                {"name": "postgres", "state": {state: {}}},
            ],
        },
    }


def test_ready_pods_come_first_and_stopped_ones_not_at_all():
    pods = [
        pod("postgres-0", ready=False, state="waiting"),
        pod("postgres-1", deletionTimestamp="now"),
        pod("postgres-2", ready=False),
        pod("postgres-reader-0"),
        pod("postgres-3"),
    ]
    names = [one["metadata"]["name"].removeprefix("postgres-") for one in usable(pods)]
    assert names == ["3", "reader-0", "2", "1"]


def test_an_empty_text_is_passed_on():
    assert flags(at="", no_wait=True, yes=False, name=None, to="-x") == ["--at=", "--no-wait", "--to=-x"]


@pytest.fixture
def start(tmp_path):
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "ha").write_text(HA)
    (tmp_path / "ha").chmod(0o755)
    (tmp_path / "pods").write_text(json.dumps({"items": [pod("postgres-0"), pod("postgres-1", ready=False)]}))

    def started(*arguments, down="none", stdin=subprocess.DEVNULL):
        return subprocess.Popen(
            [sys.executable, "-c", COMMAND, *arguments],
            cwd=Path(__file__).parents[3],
            env=os.environ | {"HERE": str(tmp_path), "DOWN": down, "PATH": f"{tmp_path}:{os.defpath}"},
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        )

    return started


@pytest.mark.parametrize("connect", [lambda: os.pipe()[::-1], pty.openpty], ids=["pipe", "terminal"])
def test_the_answer_the_streams_and_the_exit_code_pass_through(start, connect):
    keyboard, stdin = connect()
    os.write(keyboard, b"shop\nnext\n")
    command = start("ask", stdin=stdin)
    out, err = command.communicate(timeout=60)
    assert (out.replace("ha test: ", ""), err, command.returncode) == ("Type it: got shop\n", "oops\n", 3)
    assert os.read(stdin, 99) == b"next\n"
    os.close(keyboard)
    os.close(stdin)


def test_the_command_runs_once_in_the_next_pod_and_leaves_stdin_alone(start, tmp_path):
    (tmp_path / "script").write_text("next\n")
    with (tmp_path / "script").open() as stdin:
        command = start("plain", "a; $b", down="postgres-0", stdin=stdin)
        assert command.communicate(timeout=60) == ("", "cannot use postgres-0: no route to host\n")
        assert stdin.read() == "next\n"
    assert (command.returncode, (tmp_path / "ran").read_text()) == (0, "plain a; $b\n")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_reaches_the_command_which_has_the_last_word(start, number):
    command = start("wait")
    assert command.stdout.readline() == "waiting\n"
    command.send_signal(number)
    assert (command.communicate(timeout=60), command.returncode) == (("", "cancelled\n"), 130)


@pytest.mark.parametrize(("how", "says"), [("cut", "lost the connection"), ("old", "runs an older release")])
def test_a_command_that_has_begun_is_not_repeated(start, tmp_path, how, says):
    command = start(how)
    assert says in command.communicate(timeout=60)[1]
    assert (command.returncode, (tmp_path / "ran").read_text()) == (1, f"{how}\n")
