"""The message that `ha status` shows for real failure output of pgBackRest 2.55.1."""

from __future__ import annotations

import pytest

from ha.backup.failure import failed
from ha.base.process import CommandFailed

INFO = "unable to load info file '/kube-flask/archive/20261218-210405-3f9c/archive.info' or '/kube-flask/archive'"
FORBIDDEN = f"""\
ERROR: [103]: unable to find a valid repository:
       repo1: [ProtocolError] {INFO}:
       ProtocolError: HTTP request failed with 403 (Forbidden):
       *** Path/Query ***:
       GET /backup/kube-flask/archive/20261218-210405-3f9c/archive.info
       <?xml version="1.0" encoding="UTF-8"?><Error><Code>SignatureDoesNotMatch</Code></Error>
       HINT: has a stanza-create been performed?
"""
FULL = """\
ERROR: [104]: archive-push command encountered error(s):
       repo1: [ProtocolError] HTTP request failed with 413 (Request Entity Too Large):
       *** Path/Query ***:
       PUT /backup/kube-flask/archive
       <?xml version="1.0" encoding="UTF-8"?><Error><Code>StorageFull</Code></Error>
"""
CIPHER = f"""\
ERROR: [095]: {INFO}:
       CryptoError: unable to flush
       HINT: is or was the repo encrypted?
"""
AWAY = f"""\
ERROR: [103]: unable to find a valid repository:
       repo1: [HostConnectError] {INFO}:
       HostConnectError: unable to connect to 'backup:8432': [111] Connection refused
           [HostConnectError] on 6 retries from 100-2000ms: unable to connect to 'backup:8432': [111] Connection refused
       HINT: archive.info cannot be opened but is required to push/get WAL segments.
"""
TIMEOUT = """\
ERROR: [057]: unable to execute query 'select lsn::text as lsn,
              pg_catalog.pg_walfile_name(lsn)::text as wal_segment_name
         from pg_catalog.pg_backup_start('pgBackRest': ERROR:  canceling statement due to statement timeout
"""


@pytest.mark.parametrize(
    ("said", "cause"),
    [
        (FORBIDDEN, "the backup repository refuses the keys with 403 (Forbidden)"),
        (
            "[ProtocolError] HTTP request failed with 403 (Forbidden):",
            "the backup repository refuses the keys",
        ),
        (FULL, "the backup repository is full: enlarge it"),
        (CIPHER, "the backup repository was encrypted with another passphrase"),
        (
            CIPHER.replace("CryptoError: unable to flush", "FormatError: key/value found outside of section"),
            "the backup repository was encrypted",
        ),
        (
            "ERROR: [101]: TLS error [1:167772427] wrong version number\n",
            "the server of backup.endpoint does not serve HTTPS",
        ),
        (
            "ERROR: [031]: option 'repo1-s3-key-type' is 'web-id' but 'AWS_ROLE_ARN' and "
            "'AWS_WEB_IDENTITY_TOKEN_FILE' are not set\n",
            "there are no keys for S3",
        ),
        (AWAY, "HostConnectError: unable to connect to 'backup:8432': [111] Connection refused"),
        (TIMEOUT, "ERROR:  canceling statement due to statement timeout"),
        ("WARN: x\nERROR: [055]: no file\n       HINT: stanza-create?\n", "ERROR: [055]: no file"),
        ("ERROR: [104]: something:\n", "ERROR: [104]: something"),
    ],
)
def test_the_message_names_the_cause_instead_of_the_first_line(said: str, cause: str) -> None:
    assert failed(CommandFailed(["pgbackrest"], 1, said)).startswith(cause)
    assert "\n" not in failed(CommandFailed(["pgbackrest"], 1, said))


def test_other_errors_are_reported_unchanged() -> None:
    assert failed(OSError("no route to host")) == "no route to host"
    assert failed(CommandFailed(["pgbackrest"], 29, " \n")) == "pgbackrest : exit code 29: "


@pytest.mark.parametrize(
    ("code", "message"),
    [(None, "the backup repository did not answer in time"), (-9, "pgbackrest archive-push: exit code -9: ")],
)
def test_a_silent_command_of_low_priority_is_not_called_nice(code, message):
    assert failed(CommandFailed(["nice", "-n", "10", "pgbackrest", "archive-push"], code, "")) == message


def test_another_programs_timeout_is_not_blamed_on_the_repository():
    assert failed(CommandFailed(["initdb"], None, "")) == "initdb : not done in time: "


@pytest.mark.parametrize(("code", "message"), [(None, "did not answer in time"), (1, "xxx ...")])
def test_an_error_is_short_whatever_the_command_has_printed(code, message):
    error = CommandFailed(["pgbackrest"], code, "x" * 1_000_000)
    assert failed(error).endswith(message)
    assert len(failed(error)) < 500
    assert len(str(error)) < 3000
