"""Who an installation is after a start, a restore or a move, and what a copy leaves alone."""

import base64
import json
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.backup.catalog import Stanza, _owner, annotation_options
from ha.backup.identity import installation_state
from ha.backup.identity.copy_or_replacement import (
    Installation,
    Place,
    Standing,
    after_restore,
    agreed,
    at_start,
    while_moved,
)
from ha.backup.identity.installation_report import installation_warnings, why_not_deletable
from ha.backup.identity.installation_state import FILE, InstallationState, place_of
from ha.backup.succession import History
from ha.base.settings import Member
from ha.postgres.conninfo import conninfo
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import NO_JOBS

ORIGINAL, REPLACEMENT, COPY, UNDECIDED, MOVED = Standing
HERE = Place("shop/postgres", "account", "cluster", "control plane")
REINSTALLED, ROTATED = HERE._replace(account="new"), HERE._replace(cluster="new")
BESIDE, REBUILT = REINSTALLED._replace(name="again/postgres"), REINSTALLED._replace(cluster="new")
SAME_CA = REINSTALLED._replace(control_plane="new")


def start(stored=None, here=HERE, now=100, *, has_data=True, names_lineage=False, purpose=""):
    return at_start(stored, here, now, has_data=has_data, names_lineage=names_lineage, purpose=purpose)


SOURCE = start(has_data=False)


@pytest.mark.parametrize(
    ("here", "purpose", "keeps_id", "standing"),
    [
        (HERE, "", True, ORIGINAL),
        (REINSTALLED, "", True, ORIGINAL),
        (ROTATED, "", True, ORIGINAL),
        (Place(HERE.name), "", True, ORIGINAL),
        (BESIDE, "", False, UNDECIDED),
        (BESIDE, "copy", False, COPY),
        (BESIDE, "replacement", False, REPLACEMENT),
        (REBUILT, "", False, MOVED),
        (REBUILT, "copy", False, COPY),
        (SAME_CA, "", False, MOVED),
        (HERE._replace(control_plane="new"), "", True, ORIGINAL),
        (HERE._replace(control_plane=""), "", True, ORIGINAL),
        (REINSTALLED._replace(control_plane=""), "", False, MOVED),
    ],
)
def test_volumes_keep_their_identity_only_in_their_place(here, purpose, keeps_id, standing):
    found = start(SOURCE, here, purpose=purpose)
    assert (found.id == SOURCE.id, found.standing) == (keeps_id, standing)
    assert start(found, here, now=200) == found


def test_a_rotated_ca_and_a_later_reinstall_are_still_the_same_place():
    assert start(start(SOURCE, ROTATED), REBUILT).id == SOURCE.id


@pytest.mark.parametrize("here", [HERE, REINSTALLED])
def test_an_identity_without_a_control_plane_stays_and_gets_one(here):
    raw = SOURCE.to_json()
    del raw["place"]["control_plane"]
    assert start(Installation.from_json(raw), here) == replace(SOURCE, place=here)


def test_a_clone_of_a_copy_is_inert_in_any_cluster():
    assert start(replace(SOURCE, standing=COPY), REBUILT).standing is COPY


@pytest.mark.parametrize("here", [HERE, REINSTALLED])
def test_data_without_an_identity_may_be_a_clone_unless_a_peer_has_one(here):
    unnamed, peer = start(here=here, now=500, names_lineage=True), start(SOURCE, here)
    assert unnamed.standing is MOVED
    assert agreed(unnamed, [peer]) == agreed(peer, [unnamed]) == peer
    assert start(purpose="replacement").standing is REPLACEMENT


def test_a_restore_of_a_named_lineage_is_inert_until_the_setting_is_gone():
    guess = start(has_data=False, names_lineage=True)
    assert guess.is_inert
    assert not start(guess, has_data=False).is_inert


@pytest.mark.parametrize(
    ("here", "source", "standing"),
    [
        (HERE, SOURCE, REPLACEMENT),
        (REINSTALLED, SOURCE, REPLACEMENT),
        (REINSTALLED, replace(SOURCE, standing=COPY), COPY),
        (BESIDE, SOURCE, UNDECIDED),
        (REBUILT, SOURCE, UNDECIDED),
        (SAME_CA, SOURCE, UNDECIDED),
        (HERE, Installation(place=Place(HERE.name)), UNDECIDED),
    ],
)
@pytest.mark.parametrize("names_lineage", [False, True])
def test_a_restore_replaces_only_a_source_that_cannot_be_running(here, source, standing, names_lineage):
    me = start(here=here, has_data=False, names_lineage=names_lineage)
    found = after_restore(me, source, is_own=False)
    assert found.standing is standing
    assert agreed(me, [found]) == found


@pytest.mark.parametrize("standing", [ORIGINAL, COPY])
def test_an_installation_that_has_lost_all_volumes_is_again_what_it_was(standing):
    emptied = start(has_data=False, names_lineage=True)
    assert after_restore(emptied, replace(SOURCE, standing=standing), is_own=True).standing is standing


def test_a_declared_copy_stays_one_when_it_restores_its_source_again():
    copy = start(here=BESIDE, has_data=False, purpose="copy")
    assert after_restore(copy, SOURCE, is_own=True) == copy


@pytest.mark.parametrize("standing", Standing)
def test_a_restore_in_place_changes_nothing(standing):
    me = replace(SOURCE, standing=standing, revision=1)
    assert after_restore(me, start(here=BESIDE), is_own=True) == me


@pytest.mark.parametrize(("written", "standing"), [(0, MOVED), (130, MOVED), (700, COPY)])
def test_moved_volumes_watch_their_source(written, standing):
    assert while_moved(start(SOURCE, REBUILT), written).standing is standing
    assert while_moved(SOURCE, written) == SOURCE


@pytest.mark.parametrize("names_lineage", [False, True])
def test_an_emptied_instance_takes_its_peers_identity_and_not_they_its(names_lineage):
    peer = start(SOURCE, REINSTALLED)
    emptied = start(here=REINSTALLED, now=500, has_data=False, names_lineage=names_lineage)
    assert emptied.id != peer.id
    assert agreed(emptied, [peer]) == agreed(peer, [emptied]) == peer


def test_one_outdated_volume_does_not_move_its_peers_but_an_emptied_one_moves_along():
    moved, stayed = start(SOURCE, REBUILT), start(start(SOURCE, ROTATED), REBUILT)
    assert agreed(moved, [stayed]) == agreed(stayed, [moved]) == stayed
    assert agreed(start(here=REBUILT, has_data=False), [moved]) == moved


def test_a_deposed_site_starts_no_job_while_it_retires(agent):
    deposed = agent(HERE)
    deposed.is_deposed = lambda: True
    assert (deposed.server_parameters(), warned(deposed)) == (NO_JOBS, "")


def test_a_backup_names_its_owner():
    notes = dict(one.removeprefix("--annotation=").split("=") for one in annotation_options(SOURCE, ()))
    assert _owner(notes) == replace(SOURCE, since=0)
    assert _owner({}) is None
    notes["kube-flask-owner"] = notes["kube-flask-owner"].rpartition(",")[0]
    assert _owner(notes).place == HERE._replace(control_plane="")


def test_the_place_comes_from_the_service_accounts_files(settings, tmp_path):
    assert not place_of(settings, tmp_path).is_known
    places = set()
    for uid, pod in (("1", "a"), ("1", "b"), ("2", "a")):
        claims = {"kubernetes.io": {"serviceaccount": {"uid": uid}, "pod": {"uid": pod}}}
        encoded = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
        (tmp_path / "token").write_text(f"header.{encoded}.signature")
        places.add(place_of(settings, tmp_path))
    assert len(places) == 2


@pytest.fixture
def agent(settings, monkeypatch):
    def started(here, peers=(), **changes):
        monkeypatch.setattr(installation_state, "_with_control_plane", lambda *_: here)
        monkeypatch.setattr(installation_state, "place_of", lambda *_: here)
        statuses = {
            str(n): NodeStatus("x", "primary", installation=one.status()) for n, one in enumerate(peers)
        }
        state = InstallationState(replace(settings, **changes), lambda: statuses)
        state.load(has_data=(settings.volume / FILE).exists() or (settings.volume / "pgdata").exists())
        return state

    return started


def warned(state):
    return " ".join(installation_warnings([{"role": "primary", "installation": state.status()}]))


def test_a_reinstall_in_the_same_cluster_runs_its_jobs(agent):
    agent(HERE)
    assert agent(REINSTALLED).server_parameters() == {}


def test_volumes_in_another_cluster_run_no_job_until_a_setting_says_so(agent):
    agent(HERE)
    clone = agent(REBUILT)
    clone.watch_source(repository(old=SILENT), OWN, [OLD])
    for started in (clone, agent(REBUILT)):
        assert (started.server_parameters(), started.may_run_jobs) == (NO_JOBS, False)
        assert "runs no subscription or pg_cron job. Set restore.purpose" in warned(started)
    assert agent(REBUILT, restore_run_jobs=True).server_parameters() == {}
    assert agent(REBUILT, restore_purpose="replacement").server_parameters() == {}


def test_cloned_volumes_run_no_job_until_a_setting_says_so_and_remember_it(agent):
    source = agent(HERE)
    assert (source.server_parameters(), warned(source)) == ({}, "")
    clone = agent(BESIDE)
    assert (clone.server_parameters(), clone.active_id) == (NO_JOBS, "")
    assert "restore.purpose" in warned(clone)
    copy = agent(BESIDE, restore_purpose="copy", restore_run_jobs=True)
    assert (copy.server_parameters(), copy.active_id, warned(copy)) == ({}, "", "")
    agent(BESIDE, restore_purpose="replacement")
    later = agent(BESIDE)
    assert (later.server_parameters(), later.active_id, warned(later)) == ({}, clone.now.id, "")


@pytest.mark.parametrize(
    ("host", "is_standby", "is_inert"),
    [
        ("postgres-0.postgres.production.svc", True, True),
        ("postgres-0.postgres.production.svc", False, False),
        ("", True, False),
    ],
)
def test_an_older_releases_standby_shows_where_it_was_cloned_from(
    agent, settings, host, is_standby, is_inert
):
    here, data = place_of(settings), settings.volume / "pgdata"
    former_primary = agent(here).now
    (settings.volume / FILE).unlink()
    data.mkdir()
    upstream = conninfo(settings, Member(host) if host else settings.members[0])
    (data / "postgresql.auto.conf").write_text(f"primary_conninfo = '{upstream}'\n")
    if is_standby:
        (data / "standby.signal").touch()
    assert agreed(former_primary, [agent(here).now]).is_inert is is_inert


OLD, NEXT, OWN = "20200101-000000-0000", "20200102-000000-0000", "20990101-000000-0000"


def repository(**ages):
    """Return a stand-in for pgBackRest. Each argument is a lineage's stanza with the age of its last WAL."""
    histories = [History(stanza, time.time() - age) for stanza, age in ages.values()]
    return SimpleNamespace(histories=lambda: histories)


def lineage(name, continues=(), owner=SOURCE):
    return Stanza(name, installation=owner.place.name, continues=continues, owner=owner)


SILENT = lineage(OLD), 86400


@pytest.mark.parametrize(
    ("there", "is_deposed", "standing"),
    [
        ({"a cloned repository never changes": SILENT}, False, MOVED),
        ({}, False, MOVED),
        ({"old": (lineage(OLD), -100)}, False, COPY),
        ({"the other site": (lineage(OLD), -100)}, True, MOVED),
    ],
)
def test_only_evidence_ends_a_move(agent, there, is_deposed, standing):
    agent(HERE)
    moved = agent(REBUILT)
    moved.is_deposed = lambda: is_deposed
    moved.watch_source(repository(**there), OWN, [OLD])
    assert moved.now.standing is standing


@pytest.mark.parametrize(
    ("has_written_it", "replaced", "is_inert"),
    [(True, "", False), (False, OLD, False), (False, NEXT, False), (False, OWN, True), (False, "", True)],
)
def test_a_restore_of_another_installations_backup_is_own_only_for_related_data(
    agent, has_written_it, replaced, is_inert
):
    me, theirs = agent(BESIDE), lineage(OLD)
    tool = repository(old=(theirs, 0), next=(lineage(NEXT, (OLD,)), 0), own=(lineage(OWN, owner=me.now), 0))
    me.restored(theirs, tool.histories(), [me.now.id] * has_written_it, replaced)
    assert me.now.is_inert is is_inert


def test_postgres_starts_with_a_decision_that_only_a_peer_has_made(agent, settings):
    peer = agent(HERE, restore_purpose="copy")
    (settings.volume / FILE).write_text("damaged")
    assert agent(HERE, [peer]).server_parameters() == NO_JOBS


@pytest.mark.parametrize(
    ("standing", "owner", "is_refused"),
    [(COPY, SOURCE, True), (MOVED, None, True), (COPY, Installation("me"), False), (ORIGINAL, SOURCE, False)],
)
def test_a_copy_deletes_only_its_own_lineages(standing, owner, is_refused):
    nodes = [{"role": "primary", "installation": Installation("me", standing=standing).to_json()}]
    assert bool(why_not_deletable(nodes, Stanza("x", owner=owner))) is is_refused
