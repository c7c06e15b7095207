"""What the first instance does with an empty volume, depending on the backup repository."""

import time
from dataclasses import replace

import pytest

from ha.backup.catalog import Backup, Stanza
from ha.backup.restore.empty_start import RECHECK_S
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.requested_target import RecoveryTarget, keep_target
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.succession import History
from ha.base.settings import SettingsError
from ha.base.tests.test_settings import backup_settings
from ha.postgres.cloning.clone import Abandoned

LINEAGE, SUCCESSOR = "20261218-210405-3f9c", "20261220-000000-0018"
OWN = Stanza(LINEAGE, (Backup("F", True, 1),), installation="kube-flask/postgres")
AWAY = OSError("unable to get address")


@pytest.fixture
def restoring(world, monkeypatch):
    """Return a function that builds a Restoring. The repository gives these answers, and then repeats the last."""

    def build(*answers, lineage="", say=lambda note: None):
        instance, left = world.instance, list(answers)
        settings = replace(instance.settings, backup=backup_settings("volume", lineage=lineage))
        made = Restoring(settings, instance.volume, lambda: None, instance.why_cancelled, say=say)

        def stanzas(**_):
            if isinstance(answer := left.pop(0) if len(left) > 1 else left[0], Exception):
                raise answer
            return answer

        monkeypatch.setattr(made.tool, "configure_reader", lambda: None)
        monkeypatch.setattr(made.tool, "stanzas", stanzas)
        monkeypatch.setattr(time, "sleep", world.sleep)
        return made

    return build


@pytest.mark.parametrize(
    "found",
    [[], [replace(OWN, installation="again/postgres")], [Stanza(LINEAGE)], [replace(OWN, lineage="main")]],
)
def test_a_new_installation_starts_at_once(world, restoring, found):
    began = world.now
    assert restoring(found).target is None
    assert world.now == began


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (OWN, "kube-flask restore --in-place --at latest"),
        (replace(OWN, installation=""), "restore.lineage to current"),
        (Stanza(LINEAGE, why="another passphrase"), "put their passphrase"),
    ],
)
def test_existing_backups_prevent_an_empty_start(world, restoring, found, words):
    made = restoring(SettingsError("no passphrase yet"), AWAY, [found], AWAY)
    for _ in range(3):
        with pytest.raises(Unreachable, match=words):
            made.run(made.target)
        world.sleep(RECHECK_S + 1)


def test_the_cluster_starts_once_the_backups_are_deleted(world, restoring):
    made = restoring([OWN], [])
    assert made.target
    world.sleep(RECHECK_S + 1)
    assert made.target is None


@pytest.mark.parametrize(("found", "starts_empty"), [([], True), ([OWN], False)])
def test_an_unreadable_repository_is_awaited_for_as_long_as_it_takes(world, restoring, found, starts_empty):
    notes, began = [], world.now
    made = restoring(*[AWAY] * 300, found, say=notes.append)
    assert (made.target is None) is starts_empty
    assert world.now - began > 3600
    assert "unable to get address" in notes[-1]
    assert "restore.lineage to none" in notes[-1]


def test_a_repository_that_starts_with_the_cluster_delays_it_no_further(world, restoring):
    began = world.now
    assert restoring(*[AWAY] * 20, []).target is None
    assert world.now - began <= 21


def test_a_terminating_pod_does_not_start_empty(world, restoring):
    world.instance.cancelled = "the pod is terminating"
    with pytest.raises(Abandoned):
        assert restoring(AWAY).target


def test_the_operators_choice_counts(world, restoring):
    assert restoring([OWN], lineage="none").target is None
    assert restoring(AWAY, lineage="none").target is None
    made = restoring([OWN])
    assert made.target.lineage == ""
    keep_target(world.instance.volume, chosen := RecoveryTarget(LINEAGE, "latest"))
    assert made.target == chosen


@pytest.mark.parametrize(("setting", "restored"), [("current", SUCCESSOR), (LINEAGE, LINEAGE)])
def test_the_setting_restores_the_current_lineage_or_warns(restoring, monkeypatch, caplog, setting, restored):
    made = restoring([], lineage=setting)
    histories = [History(OWN, 0), History(replace(OWN, lineage=SUCCESSOR, continues=(LINEAGE,)), 1)]
    monkeypatch.setattr(made.tool, "histories", lambda: histories)
    with pytest.raises(Unreachable, match=f"{restored} has no backup"):
        made.run(made.target)
    assert ("is SUPERSEDED" in caplog.text) is (restored == LINEAGE)
