"""Who claims a site's name, and who announces a lineage."""

from dataclasses import replace

import pytest

from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.site.claim import Claim
from ha.site.marker import Kind, Marker
from ha.site.publish import next_entry
from ha.site.repository import Listing
from ha.site.tests.test_decide import ACTIVE, DEPOSED, EAST, LINEAGE, OURS, STANDBY, THEIRS

LATER = "20270101-000000-abcd"
OWN, OTHER = Claim("east", 1, OURS), Claim("east", 2, THEIRS)
FIRST = replace(ACTIVE, marker=None, claim=None)
SECOND = replace(ACTIVE, claim=OTHER)
ANNOUNCEMENT = Marker(0, Kind.ACTIVE, LATER, "east")
REPLACES = {"standing": Standing.REPLACEMENT}
COPY = {"standing": Standing.COPY}

CASES = {
    "the first site claims its name": (FIRST, [], {}, OWN),
    "so does a site from before claims": (replace(ACTIVE, claim=Claim("east")), [], {}, OWN),
    "also a standby": (replace(STANDBY, claim=Claim("west")), [], {}, Claim("west", 1, OURS)),
    "a newcomer leaves the name to a site of an older release": (replace(ACTIVE, claim=None), [], {}, None),
    "a new standby waits for an order": (replace(STANDBY, claim=None), [], {}, None),
    "the owner writes its claim into an emptied repository": (ACTIVE, [], {}, OWN),
    "the owner announces its lineage": (ACTIVE, [OWN], {}, ANNOUNCEMENT),
    "not after a takeover": (DEPOSED, [OWN], {}, None),
    "a second east writes nothing": (SECOND, [OTHER], {}, None),
    "a replacement takes the name": (SECOND, [OTHER], REPLACES, Claim("east", 3, OURS)),
    "a standby from the next term on": (
        replace(STANDBY, claim=None),
        [],
        REPLACES,
        Claim("west", 1, OURS, 1),
    ),
    "but never back from its own successor": (SECOND, [OWN, OTHER], REPLACES, None),
    "a copy claims nothing": (FIRST, [], COPY, None),
    "and announces nothing": (ACTIVE, [OWN], COPY, None),
    "moved volumes claim nothing": (FIRST, [], {"standing": Standing.MOVED}, None),
}


def installation(**facts):
    return Installation(OURS, **facts)


@pytest.mark.parametrize(("record", "claims", "facts", "expected"), CASES.values(), ids=CASES)
def test_what_an_instance_writes(record, claims, facts, expected):
    assert next_entry(record, Listing((EAST,), tuple(claims)), installation(**facts), LATER) == expected


@pytest.mark.parametrize("restorable", ["", LINEAGE])
def test_a_lineage_is_announced_once_and_only_with_a_backup(restorable):
    assert next_entry(ACTIVE, Listing((EAST,), (OWN,)), installation(), restorable) is None
