"""The stored forms of markers and records."""

import json
from dataclasses import replace

import pytest

from ha.site.claim import Claim, parse_claim
from ha.site.marker import Kind, Marker, newest, parse
from ha.site.record import FILE, Role, SiteRecord, load, why_setting_is_needed
from ha.site.tests.test_decide import ACTIVE, DEPOSED, LINEAGE, RETIRED, STANDBY, SWITCH, TAKEOVER

STORED = """{"site": "east", "role": "active", "term": 0, "marker": "000000_active_east_20261229-120000-abcd_0",
"retirement": {"term": 0, "epoch": 16, "members": 3, "lineage": "20261229-120000-abcd",
"archived": "000000020000000000000003", "timeline": 2, "end": 20480, "to": "west"},
"is_archived": false, "copy": "", "seal": "", "seals": [], "lineage": ""}"""


def test_a_record_keeps_the_keys_of_earlier_releases_and_a_later_one_may_add_keys():
    stored = json.loads(json.dumps(RETIRED.to_json()))
    assert stored.items() >= json.loads(STORED).items()
    assert SiteRecord.from_json(stored | {"later": 1}) == RETIRED


def test_only_a_record_from_before_claims_owns_its_name_without_one():
    old = SiteRecord.from_json(json.loads(STORED))
    assert old == replace(RETIRED, claim=Claim("east"), installation="", stored=RETIRED.marker)
    assert SiteRecord.from_json(old.to_json()).is_owner
    assert not SiteRecord.from_json(replace(RETIRED, claim=None).to_json()).is_owner


def test_a_claim_is_read_from_its_name_and_is_no_marker():
    claim = Claim("west", 2, "0123456789abcdef", 7)
    assert claim.name == "claim_west_000002_000007_0123456789abcdef"
    assert parse_claim(claim.name) == claim
    assert parse(claim.name) is parse_claim(SWITCH.name) is None


def test_a_marker_is_read_from_its_name():
    assert SWITCH.name == f"000001_switch_west_{LINEAGE}_5000"
    assert parse(SWITCH.name) == SWITCH
    assert parse(".") is parse(LINEAGE) is None


def test_a_former_site_cannot_supersede_its_successor_with_a_newer_lineage():
    restored = Marker(0, Kind.ACTIVE, "20270101-000000-abcd", "east")
    assert newest([restored, None, SWITCH]) == SWITCH
    assert newest([TAKEOVER, SWITCH]) == TAKEOVER
    assert newest([active := TAKEOVER._replace(kind=Kind.ACTIVE), TAKEOVER]) == active


@pytest.mark.parametrize(
    ("record", "is_needed"),
    [
        (ACTIVE, False),
        (replace(ACTIVE, role=Role.NEW), False),
        (STANDBY, True),
        (RETIRED, True),
        (DEPOSED, True),
    ],
)
def test_only_the_active_site_may_drop_the_setting(tmp_path, record, is_needed):
    assert load(tmp_path) is why_setting_is_needed(tmp_path) is None
    (tmp_path / FILE).write_text(json.dumps(record.to_json()))
    assert bool(why_setting_is_needed(tmp_path)) is is_needed
