"""The settings of a standby site."""

import pytest

from kube_flask.synth.constructs import backup_config
from kube_flask.synth.constructs.agent_config import ha_json
from kube_flask.synth.settings.load import UsageError, load

BUCKET = ["backup.kind=gcs", "backup.bucket=acme-db", "backup.passphrase_secret=passphrase"]
WEST = ["site.name=west", "site.first=east"]


@pytest.mark.parametrize(
    ("sets", "why"),
    [
        ([*BUCKET, "site.name=west"], "site.first is missing"),
        ([*BUCKET, "site.first=east"], "site.name is missing"),
        ([*BUCKET, *WEST, "site.name=West_1"], "site.name is 'West_1'"),
        (WEST, "site.name requires a backup repository"),
        ([*WEST, "backup.kind=volume"], "site.name requires a backup repository"),
    ],
)
def test_an_unusable_site_is_refused(sets, why):
    with pytest.raises(UsageError, match=why):
        load(sets=sets)


def test_the_agents_get_the_setting_only_if_it_is_used():
    assert "site" not in ha_json(load(sets=BUCKET))
    assert ha_json(load(sets=[*BUCKET, *WEST]))["site"] == {"name": "west", "first": "east"}


def test_no_site_generates_a_passphrase():
    assert not backup_config.keys(load(sets=[*BUCKET, *WEST, "site.name=east"]))
    assert not backup_config.keys(load(sets=[*BUCKET, *WEST]))
