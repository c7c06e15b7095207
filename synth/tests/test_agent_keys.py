"""The agents ignore unknown keys in ha.json, so only this test finds a key that synth misspells."""

from dataclasses import asdict, fields, is_dataclass

import pytest

from ha.base.settings import Secrets, Settings
from kube_flask.synth.settings.load import load

EVERYTHING = (
    *("postgres.readers=1", "tls.mode=require", "site.name=east", "site.first=east"),
    *("backup.kind=s3", "backup.endpoint=s3.example", "backup.bucket=shop", "backup.path=/shop"),
    *("backup.credentials=keys", "backup.passphrase_secret=passphrase"),
    *("restore.lineage=20261218-210405-3f9c", "restore.purpose=copy", "restore.run_jobs=true"),
)


@pytest.mark.parametrize("sets", [(), EVERYTHING], ids=["defaults", "optional groups"])
def test_the_agents_know_every_key(sets):
    # Imported here because importing cdk8s starts Node.js, which test collection does not need.
    from kube_flask.synth.constructs.agent_config import ha_json

    written = ha_json(load(sets=list(sets)))
    settings = Settings.parse(written, Secrets(), "postgres-0")
    assert written.keys() - {"failpoints_enabled"} <= {field.name for field in fields(settings)}
    for name, group in written.items():
        if isinstance(group, dict) and is_dataclass(known := getattr(settings, name)):
            assert group.keys() <= asdict(known).keys(), name
