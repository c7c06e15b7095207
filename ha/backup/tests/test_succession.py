"""Which lineage a restore takes by default, and when it warns. Times are days after the first lineage began."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from ha.backup.catalog import Backup, Stanza, stanzas
from ha.backup.succession import History, NoCurrentLineage, current, left_behind, newer_data_warning

PROD, COPY, OLD_RELEASE = "kube-flask/postgres", "again/postgres", ""
FIRST = datetime(2026, 1, 1, tzinfo=UTC)
MINUTE = 1 / 1440


def name(day):
    return f"{FIRST + timedelta(days=day):%Y%m%d-%H%M%S}-0000"


def history(began, ended, *continues, of=PROD, why="", is_backed_up=True):
    backups = (Backup("F", True, 1),) if is_backed_up and not why else ()
    stanza = Stanza(
        name(began), backups, "17-1", why=why, installation=of, continues=tuple(map(name, continues))
    )
    return History(stanza, (FIRST + timedelta(days=ended)).timestamp())


UPGRADED = [history(0, 10 + MINUTE), history(10, 90, 0)]
REHEARSED = [history(0, 90), history(10, 11, 0)]
UNFINISHED = [history(0, 10), history(10, 10.1, of=OLD_RELEASE, is_backed_up=False)]
UNMARKED = [history(0, 10, of=OLD_RELEASE), history(10, 90, of=OLD_RELEASE)]
MOVED = [history(0, 10), history(10, 90, 0, of=COPY)]
COPIED = [history(0, 90), history(80, 90, 0, of=COPY)]


@pytest.mark.parametrize(
    ("histories", "day"),
    [
        pytest.param([history(0, 10)], 0, id="one"),
        pytest.param(UPGRADED, 10, id="upgraded"),
        pytest.param([*UPGRADED, history(90, 95, 0)], 90, id="went back to before the upgrade"),
        pytest.param(COPIED, 0, id="a newer copy"),
        pytest.param([history(0, 10), history(5, 90, of=COPY)], 0, id="another installation"),
        pytest.param([history(0, 10, of=COPY), history(10, 20, 0, of=COPY)], 10, id="into another namespace"),
        pytest.param(UNMARKED[:1], 0, id="an older release"),
        pytest.param([UNMARKED[0], UPGRADED[1]], 10, id="continues an older release"),
        pytest.param([history(0, 90), history(5, 6, of=OLD_RELEASE)], 0, id="an older release's copy"),
        pytest.param(UNFINISHED, 0, id="the successor has no backup"),
        pytest.param([*REHEARSED, history(90, 95, 0)], 90, id="rehearsed, then upgraded"),
    ],
)
def test_the_current_lineage(histories, day):
    assert current(histories, PROD) == name(day)


@pytest.mark.parametrize(
    "histories",
    [
        pytest.param(REHEARSED, id="a rehearsal under the same name"),
        pytest.param([history(0, 10), history(11, 12)], id="started empty"),
        pytest.param([UNMARKED[0], history(11, 12)], id="started empty after an older release"),
        pytest.param(UNMARKED, id="older releases"),
        pytest.param([history(0, 10), UNMARKED[1]], id="rolled back to an older release"),
        pytest.param([history(0, 10), history(10, 10, of="", why="timeout")], id="unreadable successor"),
        pytest.param(MOVED, id="went on in another namespace"),
        pytest.param([history(0, 90, of=COPY), history(10, 11, 0)], id="an outdated copy of its own"),
    ],
)
def test_in_doubt_the_candidates_are_listed(histories):
    with pytest.raises(NoCurrentLineage, match="several lineages") as refusal:
        current(histories, PROD)
    assert all(one.lineage in str(refusal.value) for one in histories)


def test_if_no_lineage_can_be_read_the_passphrase_is_suspected_and_no_choice_is_offered():
    unreadable = [history(day, day + 1, of="", why="crypto") for day in (0, 10)]
    with pytest.raises(NoCurrentLineage, match="another passphrase") as refusal:
        current(unreadable, PROD)
    assert "--lineage" not in str(refusal.value)


def test_an_empty_repository_has_no_current_lineage():
    with pytest.raises(NoCurrentLineage, match="has no backup"):
        current([], PROD)


@pytest.mark.parametrize(
    ("histories", "day", "words"),
    [
        (UPGRADED, 0, "is SUPERSEDED"),
        (UPGRADED, 10, None),
        (MOVED, 0, "is SUPERSEDED"),
        (UNMARKED, 0, "may be SUPERSEDED"),
        (UNMARKED, 10, None),
        (UNFINISHED, 0, "no complete backup"),
        (REHEARSED, 0, None),
        (REHEARSED, 10, "may be SUPERSEDED"),
        (COPIED, 0, None),
    ],
)
def test_a_lineage_with_newer_data_causes_a_warning(histories, day, words):
    warning = newer_data_warning(histories, name(day))
    assert words in warning if words else warning is None


@pytest.mark.parametrize(("continues", "skipped"), [((), (0, 10)), ((0,), (10,)), ((0, 10), ())])
def test_the_lineages_that_a_cluster_has_left_behind(continues, skipped):
    found = [one.stanza for one in (*UPGRADED, history(20, 30, 0, of=COPY), history(95, 96))]
    assert left_behind(found, PROD, name(95), list(map(name, continues))) == list(map(name, skipped))


def test_a_backup_without_annotations_does_not_hide_those_of_another():
    plain = {
        "label": "F",
        "type": "full",
        "timestamp": {"stop": 1},
        "info": {"size": 1, "repository": {}},
        "archive": {"start": None, "stop": None},
    }
    marked = plain | {"annotation": {"kube-flask-installation": PROD, "kube-flask-continues": "a,b"}}
    listed = [
        {"name": lineage, "archive": [], "status": {"code": 0}, "backup": backups}
        for lineage, backups in (("new", [marked, plain]), ("old", [plain]))
    ]
    found = [(one.installation, one.continues) for one in stanzas(json.dumps(listed))]
    assert found == [(PROD, ("a", "b")), ("", ())]
