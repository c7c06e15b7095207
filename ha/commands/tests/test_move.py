"""What `ha move` prints, and when it stops waiting."""

from dataclasses import replace

import pytest

from ha.base.settings import Secrets
from ha.commands import move as command
from ha.databases.declared import TODO
from ha.move.context import Context
from ha.move.mover import Mover

READY = {"phase": "following", "ready": True, "differences": [], "lag_s": 0.01}


@pytest.fixture
def run(settings, monkeypatch, capsys):
    moving = replace(settings, move={"databases": {"shop": "old"}}, secrets=Secrets(read_token="token"))
    initial = Mover(Context(moving, None)).status()
    monkeypatch.setattr(command, "POLL_S", 0)

    def run(*statuses, switches=False):
        monkeypatch.setattr(command.DeclaredSource, "refresh", lambda _: replace(TODO, switches=switches))
        answers = iter([one if isinstance(one, str) else initial | one for one in statuses])
        monkeypatch.setattr(command, "_status", lambda _: next(answers))
        code = command.move(moving, None, wait=True, disconnect=False, as_json=False)
        return code, *capsys.readouterr()

    return run


def test_waiting_outlasts_a_failover_and_ends_with_the_next_command(run):
    code, out, err = run({"phase": "copying", "step": "copying rows"}, "no instance is primary", READY)
    assert (code, out.splitlines()[-1]) == (0, "next      kube-flask move switch")
    assert "copying rows" in err


def test_waiting_lasts_until_a_switch_that_the_primary_has_not_read_yet(run):
    code, out, _ = run(READY, {"phase": "switched", "finished": True}, switches=True)
    assert (code, out.split()[1]) == (0, "switched:")


def test_waiting_shows_a_pause_and_fails_when_it_is_given_up(run):
    tried = {"phase": "checking", "ready": True, "pause_s": 41.2}
    assert "pause     the applications will wait for about 42 s" in run(tried)[1]
    copying = {"phase": "switching", "step": "copying rows", "pause_s": 41.2, "paused_s": 7}
    code, out, err = run(copying, tried | {"failed_pause": "no space"}, switches=True)
    assert "switching copying rows (the pause takes about 42 s)" in err
    assert (code, "no space" in out, out.splitlines()[-1]) == (1, True, "next      kube-flask move switch")


@pytest.mark.parametrize(("switches", "expected"), [(False, 0), (True, 1)])
def test_waiting_ends_after_the_trial_if_the_source_needs_its_restart(run, switches, expected):
    code, out, _ = run({"needs_restart": True}, {"needs_restart": True, "tried": True}, switches=switches)
    assert code == expected
    assert out.splitlines()[-1].startswith("next      kube-flask move restart")


def test_waiting_ends_when_the_move_stays_blocked_and_names_are_escaped(run, monkeypatch):
    monkeypatch.setattr(command, "BLOCKED_S", -1)
    code, out, _ = run({"blockers": ["a\x1b[2J\nnext has no key"]})
    assert code == 1
    assert "to do     a\\x1b[2J\\nnext has no key\n" in out


@pytest.mark.parametrize(
    "status",
    [
        {"phase": "following", "differences": ["the rows differ"]},
        {"phase": "switched", "finished": True, "differed": True},
        {"phase": "switched", "finished": True, "source_reopened": True},
        {"phase": "stopped", "finished": True},
        {"phase": "reopened", "finished": True},
    ],
)
def test_a_difference_or_an_outdated_target_fails_the_command(run, status):
    assert run(status)[0] == 1


def test_without_the_setting_the_command_names_the_manual(settings, capsys):
    assert command.move(settings, "switch", wait=False, disconnect=False, as_json=False) == 1
    assert "docs/how-to/move.md" in capsys.readouterr().err


@pytest.mark.parametrize("action", ["stop", "reopen", "start"])
@pytest.mark.parametrize(
    ("phase", "yes", "typed", "is_sent"),
    [
        ("following", False, "", False),
        ("following", False, "kube-flask", True),
        ("following", True, "", True),
        ("switched", False, "", True),
        ("stopped", False, "", True),
    ],
)
def test_the_copy_is_emptied_only_after_a_confirmation(
    settings, monkeypatch, action, phase, yes, typed, is_sent
):
    moving, sent = (
        replace(settings, move={"databases": {}}, secrets=Secrets(read_token="r", peer_token="p")),
        [],
    )
    monkeypatch.setattr(command, "_status", lambda _: {"phase": phase, "databases": {"shop": "old"}})
    monkeypatch.setattr(command, "_request", lambda *request: sent.append(request) or "no primary")
    command.move(moving, action, wait=False, disconnect=False, as_json=False, yes=yes, prompt=lambda _: typed)
    assert bool(sent) is is_sent
