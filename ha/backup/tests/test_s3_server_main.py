"""The pod of the backup volume serves on its Service's port, whichever repository the settings name."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from ha.backup.s3 import s3_server_main
from ha.base.settings import NO_BACKUPS
from ha.base.tests.test_settings import backup_settings
from ha.tests.certificates import install, names_of

PORT = 8432


@pytest.mark.parametrize(
    "backup",
    [NO_BACKUPS, backup_settings("gcs", bucket="acme"), backup_settings("volume", host="backup", port=PORT)],
    ids=lambda backup: backup.kind,
)
def test_a_pod_that_is_left_over_keeps_its_port(settings, mounted, monkeypatch, backup):
    server = Mock(side_effect=InterruptedError)
    install(settings.run, *names_of(settings))
    monkeypatch.setattr(s3_server_main, "Server", server)
    monkeypatch.setattr(s3_server_main, "on_termination", lambda handler: None)
    monkeypatch.setattr(s3_server_main, "passphrase", lambda settings: "a")
    with pytest.raises(InterruptedError):
        s3_server_main.main(replace(settings, backup=backup))
    assert server.call_args.args[0] == PORT
