"""Each safeguard of a switch or takeover has a row here, beside the row in which it must not act."""

from dataclasses import replace

import pytest

from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Lost, Record, Term
from ha.site.claim import Claim
from ha.site.decide import Do, View, next_action
from ha.site.marker import Kind, Marker
from ha.site.record import Retirement, Role, SiteRecord

LINEAGE, EPOCH, END = "20261229-120000-abcd", Epoch(16), 0x5000
EAST = Marker(0, Kind.ACTIVE, LINEAGE, "east")
SWITCH, TAKEOVER = Marker(1, Kind.SWITCH, LINEAGE, "west", END), Marker(1, Kind.TAKEOVER, LINEAGE, "west")
RETIREMENT = Retirement(0, EPOCH, 3, LINEAGE, "000000020000000000000003", 2, END, "west")

OURS, THEIRS = "a" * 16, "b" * 16
CLAIM = Claim("west", 1, OURS)
WEST = {"claim": CLAIM, "installation": OURS}

ACTIVE = SiteRecord("east", Role.ACTIVE, 0, EAST, claim=Claim("east", 1, OURS), installation=OURS)
RETIRED = replace(ACTIVE, retirement=RETIREMENT)
ARCHIVED = replace(RETIRED, is_archived=True)
DEPOSED = replace(ACTIVE, marker=TAKEOVER)
GONE = SiteRecord("east", Role.STANDBY, marker=TAKEOVER)
STANDBY = SiteRecord("west", Role.STANDBY, marker=EAST, copy=LINEAGE, **WEST)
NAMED = replace(STANDBY, marker=SWITCH)
SEALED = replace(NAMED, seal="1-aa")
PROMOTED = SiteRecord("west", Role.ACTIVE, 1, SWITCH, seals=("1-00", "1-aa"), lineage=LINEAGE, **WEST)
SECOND = replace(SEALED, installation=THEIRS)
ANNOUNCED = SWITCH._replace(kind=Kind.ACTIVE)

VOTES = Record(EPOCH, EPOCH, history=(Term(Epoch(0), 0), Term(EPOCH, 0x1000)))
ME = NodeStatus("postgres-1", "standby", lsn=END, vote_record=VOTES)
DIVERGED = replace(ME, vote_record=replace(VOTES, history=VOTES.history[:1], lineage=LINEAGE))
BEFORE_UNLOCK = replace(ME, vote_record=replace(DIVERGED.vote_record, lineage="20261228-120000-abcd"))
CLONING_AFTER_UNLOCK = replace(ME, vote_record=replace(DIVERGED.vote_record, unlocked=EPOCH))


def view(record, *peers, **changes):
    has_data = record.role is Role.ACTIVE
    usual = View(
        name=record.site or "east",
        first="east",
        record=record,
        heard=record,
        is_inert=False,
        is_checked=True,
        me=ME,
        peers=dict(zip("ab", [*peers, None, None], strict=False)),
        newest_epoch=-1,
        ordinal=1,
        members=3,
        has_data=has_data,
        is_running=has_data and record.retirement is None,
        admits_clients=has_data,
        can_retire=False,
    )
    return replace(usual, **changes)


NEW = SiteRecord()
CASES = {
    "an active site is left to the ordinary rules": (view(ACTIVE, ACTIVE), None),
    "a restarted instance first reads the markers": (
        view(ACTIVE, is_checked=False, is_running=False),
        Do.HOLD,
    ),
    "then it starts": (view(ACTIVE, is_running=False), None),
    "a renamed site neither starts nor retires": (view(ACTIVE, name="eats"), Do.HOLD),
    "another `first` changes nothing": (view(ACTIVE, first="west"), None),
    "a newer marker is recorded first": (view(ACTIVE, heard=DEPOSED), Do.SAVE),
    "a new instance first reads the markers": (view(NEW, is_checked=False), Do.HOLD),
    "data of its own never follows another site": (view(NEW, name="west", has_data=True), Do.HOLD),
    "a standby joins a retirement": (view(ACTIVE, RETIRED), Do.JOIN),
    "also before it has replayed its WAL": (
        view(ACTIVE, RETIRED, me=replace(ME, lsn=1, received=END)),
        Do.JOIN,
    ),
    "not without the last WAL": (view(ACTIVE, RETIRED, me=replace(ME, lsn=END - 8)), None),
    "not with WAL of another epoch": (view(ACTIVE, RETIRED, me=DIVERGED), None),
    "not after a vote": (
        view(
            ACTIVE,
            RETIRED,
            me=replace(ME, vote_record=replace(VOTES, promise=Epoch(17), holds=frozenset({17}))),
        ),
        None,
    ),
    "not after following a newer primary": (
        view(ACTIVE, RETIRED, me=replace(ME, vote_record=replace(VOTES, promise=Epoch(17), floor=Epoch(17)))),
        None,
    ),
    "not one of an earlier term": (view(replace(PROMOTED, term=1), ARCHIVED), None),
    "a minority archives nothing": (view(RETIRED, ACTIVE, ACTIVE), Do.HOLD),
    "two of five archive nothing": (
        view(five := replace(RETIRED, retirement=RETIREMENT._replace(members=5)), five),
        Do.HOLD,
    ),
    "a majority archives": (view(RETIRED, RETIRED), Do.ARCHIVE),
    "a newer primary cancels a retirement": (view(RETIRED, ACTIVE, newest_epoch=17), Do.SAVE),
    "its own primary does not": (view(RETIRED, ACTIVE, newest_epoch=EPOCH), Do.HOLD),
    "archived data becomes the copy": (view(ARCHIVED), Do.KEEP),
    "also that of a standby that was down": (view(ACTIVE, ARCHIVED, is_running=False), Do.KEEP),
    "diverged data does not": (view(ACTIVE, ARCHIVED, me=DIVERGED), Do.DELETE),
    "nor a half-rewound one": (view(ACTIVE, ARCHIVED, me=replace(ME, has_complete_data=False)), Do.DELETE),
    "nor a read replica's": (view(ACTIVE, ARCHIVED, ordinal=5), Do.DELETE),
    "data that `ha unlock` has left out is never deleted": (
        view(ACTIVE, ARCHIVED, me=BEFORE_UNLOCK),
        Do.SET_ASIDE,
    ),
    "nor while its clone is unfinished": (view(ACTIVE, ARCHIVED, me=CLONING_AFTER_UNLOCK), Do.SET_ASIDE),
    "nor data without a vote record": (
        view(ACTIVE, ARCHIVED, me=replace(ME, vote_record=Lost(""))),
        Do.SET_ASIDE,
    ),
    "data that the archive lacks is never deleted": (
        view(replace(ARCHIVED, retirement=RETIREMENT._replace(archived=""))),
        Do.SET_ASIDE,
    ),
    "an instance that has the missing WAL makes the data safe": (
        view(replace(ARCHIVED, retirement=RETIREMENT._replace(archived="")), ARCHIVED),
        Do.KEEP,
    ),
    "a deposed instance shuts its clients out": (view(DEPOSED, can_retire=True), Do.STOP),
    "then the site elects a primary": (view(DEPOSED, DEPOSED, GONE, admits_clients=False), None),
    "which retires": (view(DEPOSED, admits_clients=False, can_retire=True), Do.RETIRE),
    "the last instance with data keeps it aside": (view(DEPOSED, GONE, GONE), Do.SET_ASIDE),
    "a read replica keeps its data until then": (view(DEPOSED, DEPOSED, DEPOSED, ordinal=5), Do.STOP),
    "a retired site never rejoins its term": (view(replace(ARCHIVED, role=Role.STANDBY), ACTIVE), Do.FOLLOW),
    "a standby site follows": (view(STANDBY), Do.FOLLOW),
    "a read replica does not": (view(STANDBY, ordinal=5), Do.HOLD),
    "a named site follows until its copy is sealed": (view(NAMED, SEALED, SEALED, ordinal=0), Do.FOLLOW),
    "a seal of an earlier term does not count": (view(replace(NAMED, seal="0-aa")), Do.FOLLOW),
    "only the first instance promotes": (view(SEALED, SEALED, SEALED), Do.HOLD),
    "not while a copy still replays": (view(SEALED, SEALED, NAMED, ordinal=0), Do.HOLD),
    "not while an instance is down": (view(SEALED, SEALED, ordinal=0), Do.HOLD),
    "but when all copies are sealed": (view(SEALED, SEALED, SEALED, ordinal=0), Do.PROMOTE),
    "never those of a second west": (view(SECOND, SECOND, SECOND, ordinal=0), Do.FOLLOW),
    "nor of a west that no order has addressed": (
        view(replace(SEALED, claim=None), SEALED, SEALED, ordinal=0),
        Do.FOLLOW,
    ),
    "nor of one that got the name for a later term": (
        view(replace(SEALED, claim=CLAIM._replace(term=2)), SEALED, SEALED, ordinal=0),
        Do.FOLLOW,
    ),
    "a west from before claims promotes": (
        view(replace(SEALED, claim=Claim("west")), SEALED, SEALED, ordinal=0),
        Do.PROMOTE,
    ),
    "an instance that missed the activation joins": (view(replace(STANDBY, marker=ANNOUNCED)), Do.SAVE),
    "a second west follows the first": (view(replace(SECOND, marker=ANNOUNCED)), Do.FOLLOW),
    "a second east keeps serving": (view(replace(ACTIVE, installation=THEIRS)), None),
    "and obeys a takeover": (view(replace(DEPOSED, installation=THEIRS)), Do.STOP),
    "a copy does not": (view(DEPOSED, is_inert=True), None),
    "a copy waits for no marker": (view(NEW, is_checked=False, is_inert=True), None),
    "a copy of a standby site's volume stays down": (
        view(SEALED, SEALED, SEALED, ordinal=0, is_inert=True),
        Do.HOLD,
    ),
    "a copy that is declared a replacement of the standby stops": (
        view(NEW, name="west", has_data=True, is_running=True),
        Do.STOP,
    ),
    "never beside an active peer": (view(SEALED, PROMOTED, SEALED, ordinal=0), Do.SAVE),
}


@pytest.mark.parametrize(("now", "expected"), CASES.values(), ids=CASES)
def test_the_next_action(now, expected):
    action = next_action(now)
    assert (action and action.do) == expected


@pytest.mark.parametrize(
    ("name", "marker", "role"),
    [
        ("east", None, Role.ACTIVE),
        ("west", None, Role.STANDBY),
        ("east", EAST, Role.ACTIVE),
        ("west", SWITCH, Role.STANDBY),
        ("east", SWITCH._replace(kind=Kind.ACTIVE), Role.STANDBY),
        ("west", SWITCH._replace(kind=Kind.ACTIVE), Role.ACTIVE),
    ],
)
def test_the_setting_first_counts_only_without_a_marker(name, marker, role):
    assert next_action(view(replace(NEW, marker=marker), name=name)).record.role is role


def test_an_instance_takes_the_seals_from_the_promoted_one():
    assert next_action(view(SEALED, PROMOTED)).record == replace(PROMOTED, copy=LINEAGE, seal="1-aa")
