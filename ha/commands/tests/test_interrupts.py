"""A signal at any request of a waiting command gives one message that says what goes on, and no traceback."""

import json
import signal
from dataclasses import replace
from functools import partial

import pytest

from ha.base.settings import Secrets
from ha.base.tests.test_settings import backup_settings
from ha.commands import backup, move, switchover, unlock, upgrade
from ha.commands.status import Report
from ha.commands.tests.test_unlock import GONE, MINE
from ha.net.http import Response

pytestmark = pytest.mark.usefixtures("default_signals")

PRIMARY = {"name": "postgres-0", "leads": 3, "backup": {"last": None, "request": {"number": 0, "state": ""}}}
ALONE = (
    replace(MINE, name="postgres-1").to_json(),
    {**GONE, "name": "postgres-0"},
    {**GONE, "name": "postgres-2"},
)
PASSED = {"state": "passed", "steps": [], "from": 17, "to": 18, "expected_s": 5, "limit_s": 60}
UPGRADED = {"waited_s": 4, "old_lineage": "old", "notes": []}
COMMANDS = {
    switchover: partial(switchover.switchover, wanted=None),
    unlock: partial(unlock.unlock, yes=True),
    upgrade: partial(upgrade.upgrade, check=False, yes=True, waivers={"no_way_back": True}),
    backup: partial(backup.backup, full=False, wait=True),
    move: partial(move.move, action="switch", wait=False, disconnect=False, as_json=False),
}


@pytest.fixture
def run(settings, monkeypatch):
    """Return a function that runs a command, and sends it a signal during its request with this number."""
    secrets = Secrets(read_token="r", peer_token="p")

    def interrupted(module, number, at, **options):
        requests = []

        def answer(value):
            requests.append(value)
            if len(requests) == at:
                signal.raise_signal(number)
            return value

        nodes = ALONE if module is unlock else (PRIMARY,)
        monkeypatch.setattr(module, "collect", lambda _: answer(Report(nodes, (), ())))
        monkeypatch.setattr(
            module, "call", lambda *_, **__: answer(Response(200, json.dumps(PASSED | UPGRADED)))
        )
        backups = backup_settings("volume") if module is backup else settings.backup
        return COMMANDS[module](replace(settings, secrets=secrets, backup=backups, move=object()), **options)

    return interrupted


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize(
    ("module", "at", "code", "says"),
    [
        (switchover, 1, 130, "nothing was done"),
        (switchover, 2, 130, "a switchover that postgres-0 has begun goes on: see `kube-flask status`"),
        (unlock, 1, 130, "nothing was done"),
        (unlock, 2, 130, "a promotion that postgres-1 has begun goes on: see `kube-flask status`"),
        (upgrade, 1, 1, "nothing was changed"),
        (upgrade, 2, 1, "the check goes on"),
        (upgrade, 3, 1, "the check goes on"),
        (upgrade, 4, 1, "the upgrade continues on postgres-0"),
        (upgrade, 5, 1, "the upgrade continues on postgres-0"),
        (backup, 1, 130, "`kube-flask backups` lists it"),
        (backup, 2, 130, "`kube-flask backups` lists it"),
        (move, 2, 130, "the move goes on, with `switch` if"),
        (move, 4, 130, "the move goes on, with `switch` if"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_an_interrupted_command_says_what_goes_on(run, capsys, number, module, at, code, says):
    before = signal.getsignal(number)
    assert run(module, number, at) == code
    assert says in capsys.readouterr().err
    assert signal.getsignal(number) == before


def test_an_upgrade_names_no_command_that_would_be_refused(run, capsys):
    assert run(upgrade, None, 0, check=True) == 0
    assert capsys.readouterr().out.endswith("Next: kube-flask upgrade --no-way-back\n")
    assert run(upgrade, None, 0) == 0
    assert "restore --in-place" not in capsys.readouterr().out, "the old version has no backup"
