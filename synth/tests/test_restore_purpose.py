"""The settings that a restored copy inherits from its source."""

import pytest

from kube_flask.synth.constructs.agent_config import ha_json, read_at_start
from kube_flask.synth.constructs.role_secrets import other_namespaces
from kube_flask.synth.settings.load import UsageError, from_mapping, load
from kube_flask.synth.settings.warnings.backup import backup_notes

LINEAGE = "20261218-210405-3f9c"
BUCKET = {"backup": {"kind": "gcs", "bucket": "acme-db", "passphrase_secret": "passphrase"}}
SITE = {"site": {"name": "east", "first": "east"}}
WEB = {"databases": {"shop": {}}, "roles": {"shop": {"namespaces": ["web"]}}}


def restored(inherited, **restore):
    return from_mapping(BUCKET | inherited | {"restore": restore})


def test_rights_in_other_namespaces_need_a_purpose():
    with pytest.raises(UsageError, match=r"restore\.purpose is needed.*roles\.shop\.namespaces"):
        restored(WEB, lineage=LINEAGE)


@pytest.mark.parametrize(
    ("restore", "namespaces"),
    [
        ({"lineage": LINEAGE, "purpose": "copy"}, []),
        ({"purpose": "copy"}, []),
        ({"lineage": LINEAGE, "purpose": "replacement"}, ["web"]),
        ({"lineage": "current"}, ["web"]),
        ({"lineage": "none"}, ["web"]),
    ],
)
def test_a_copy_gets_no_rights_in_other_namespaces(restore, namespaces):
    settings = restored(WEB, **restore)
    assert [one for login in settings.logins for one in other_namespaces(settings, login)] == namespaces


@pytest.mark.parametrize(
    ("inherited", "restore", "note"),
    [
        (SITE, {"lineage": LINEAGE}, "together with site"),
        (WEB, {"lineage": "current"}, "together with roles.shop.namespaces"),
        (SITE, {"lineage": LINEAGE, "purpose": "copy"}, "site will have no effect"),
        ({}, {"purpose": "replacement"}, "remove it once"),
        (SITE, {}, None),
        ({}, {"lineage": LINEAGE}, None),
    ],
)
def test_inherited_settings_get_one_line(inherited, restore, note):
    notes = backup_notes(restored(inherited, **restore))
    assert [note in line for line in notes] == ([True] if note else [])


def test_the_warning_of_a_copy_names_the_settings_as_they_are_written():
    warnings = []
    sets = [
        "databases.web=",
        "roles.web.namespaces=shop",
        "roles.web.secret_name=old",
        "restore.purpose=copy",
    ]
    load(sets=sets, say=warnings.append)
    assert any("so roles.web.namespaces and roles.web.secret_name will" in line for line in warnings)


def test_the_purpose_restarts_only_the_instances_and_stays_out_of_the_group_that_older_agents_check():
    plain, copy = restored({}), restored({}, purpose="copy", run_jobs=True)
    assert ha_json(copy) == ha_json(plain) | {"restore_purpose": "copy", "restore_run_jobs": True}
    assert read_at_start(copy, "pgpool") == read_at_start(plain, "pgpool")
    assert read_at_start(copy, "postgres") != read_at_start(plain, "postgres")
