"""`backup.read_only`: a clone restores from its source's repository, and has nothing that writes there."""

import pytest

from ha.base.settings import Backup
from kube_flask.synth.constructs.backup_config import ha_json_section
from kube_flask.synth.settings.load import UsageError, from_mapping

RESTORE = {"lineage": "20261218-210405-3f9c", "purpose": "copy"}


@pytest.mark.parametrize("read_only", [True, False])
def test_the_agents_of_a_clone_restore_and_do_not_archive(read_only):
    settings = from_mapping({"backup": {"namespace": "shop", "read_only": read_only}, "restore": RESTORE})
    backup = Backup(**ha_json_section(settings)["backup"])
    assert (backup.has_repository, backup.on) == (True, not read_only)


@pytest.mark.parametrize(
    ("backup", "restore"),
    [
        ({"namespace": "shop"}, {}),
        ({"namespace": "shop"}, {"purpose": "copy"}),
        ({"namespace": "shop"}, RESTORE | {"purpose": "replacement"}),
        ({}, RESTORE),
    ],
)
def test_only_a_restored_copy_can_be_read_only(backup, restore):
    with pytest.raises(UsageError, match=r"backup\.read_only is only for a copy"):
        from_mapping({"backup": backup | {"read_only": True}, "restore": restore})
