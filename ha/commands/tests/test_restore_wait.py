"""`ha restore --wait` succeeds only when a primary and a standby have the restored data."""

from itertools import chain, count, repeat
from types import SimpleNamespace

import pytest

from ha.commands import restore_wait

EMPTY, PRIMARY = {"role": "empty", "leads": None}, {"role": "primary", "leads": 0}
STANDBY = {"role": "standby", "streaming": True, "receiving_from": "postgres-0"}


def report(first, others=EMPTY, why=("no primary",)):
    nodes = [{"name": f"postgres-{n}", **state} for n, state in enumerate((first, others, others))]
    return SimpleNamespace(nodes=nodes, why=why)


RESTORING, HEALTHY = report(EMPTY | {"note": "replaying"}), report(PRIMARY, STANDBY, ())
FAILED = report(EMPTY | {"note": "the restore failed, retrying in 10 s: a gap"})


@pytest.mark.parametrize(
    ("reports", "code", "says"),
    [
        ([*[RESTORING] * 500, *[report(PRIMARY)] * 500, HEALTHY], 0, "complete after 2002 s"),
        ([FAILED, FAILED, RESTORING, HEALTHY], 0, "(postgres-0: replaying)"),
        ([RESTORING, FAILED], 1, "a gap\nThe old data is still there"),
        ([RESTORING, report(PRIMARY, STANDBY, ("no pooler",))], 0, "Not healthy yet: no pooler"),
    ],
)
def test_the_exit_code_is_the_restores(monkeypatch, capsys, settings, reports, code, says):
    clock = SimpleNamespace(monotonic=count(0, 2).__next__, sleep=lambda _: None)
    monkeypatch.setattr(restore_wait, "time", clock)
    coming = chain(reports, repeat(reports[-1]))
    monkeypatch.setattr(restore_wait, "collect", lambda _: next(coming))
    assert restore_wait.wait_for_restore(settings) == code
    assert says in "".join(capsys.readouterr())
