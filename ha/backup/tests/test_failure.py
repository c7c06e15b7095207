"""The message that `ha status` shows for real failure output of pgBackRest 2.55.1."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.backup.failure import failed
from ha.backup.pgbackrest import PgBackRest
from ha.backup.repository_config import Repository
from ha.backup.wal_archiving.archiving import CONFLICT, NO_STANZA
from ha.base.process import CommandFailed
from ha.base.tests.test_settings import backup_settings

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
        (FORBIDDEN, "the backup repository refuses the keys"),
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
            "the backup repository does not serve HTTPS",
        ),
        (
            "ERROR: [031]: option 'repo1-s3-key-type' is 'web-id' but 'AWS_ROLE_ARN' and "
            "'AWS_WEB_IDENTITY_TOKEN_FILE' are not set\n",
            "the backup repository has no keys",
        ),
        (AWAY, "the backup repository cannot be reached"),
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
    assert failed(CommandFailed(["nice", "-n", "10", "pgbackrest", "archive-push"], code, "")).startswith(
        message
    )


def test_another_programs_timeout_is_not_blamed_on_the_repository():
    assert failed(CommandFailed(["initdb"], None, "")) == "initdb : not done in time: "


@pytest.mark.parametrize(("code", "message"), [(None, "did not answer in time"), (1, "xxx ...")])
def test_an_error_is_short_whatever_the_command_has_printed(code, message):
    error = CommandFailed(["pgbackrest"], code, "x" * 1_000_000)
    assert message in failed(error)
    assert len(failed(error)) < 800
    assert len(str(error)) < 3000


S3 = Repository("s3", "acme", "s3.example.test")
GCS = Repository("gcs", "acme", "storage.googleapis.com", has_keys=False)


@pytest.mark.parametrize(
    ("kind", "files", "location", "remedy"),
    [
        ("volume", (), "volume at store:8432", "derive from the passphrase"),
        ("s3", ("access-key-id", "secret-access-key"), "bucket acme at store:8432", "put valid keys"),
        ("s3", (), "bucket acme at store:8432", "check backup.identity"),
        ("gcs", ("key.json",), "bucket acme at storage.googleapis.com", "put valid keys"),
        ("gcs", (), "bucket acme at storage.googleapis.com", "check backup.identity"),
        ("azure", ("account", "key"), "container acme at account.blob.core.windows.net", "put valid keys"),
    ],
)
def test_a_command_names_the_repository_of_its_configuration(
    settings, tmp_path, kind, files, location, remedy
):
    for name in ("password", *files):
        (tmp_path / name).write_text(name)
    backup = backup_settings(kind, bucket="acme", host="store", port=8432)
    tool = PgBackRest(replace(settings, backup=backup), tmp_path)
    tool.configure("lineage")
    message = failed(CommandFailed(tool.expire("lineage", 1), 39, FORBIDDEN))
    assert message.startswith(f"the backup repository ({location}) refuses the keys: ")
    assert remedy in message
    assert failed(OSError(f"it cannot be read: {message}")) == f"it cannot be read: {message}"


@pytest.mark.parametrize(
    ("repository", "status", "body", "message"),
    [
        (S3, 301, "<Code>PermanentRedirect</Code>", "is in another region"),
        (S3, 403, "<Code>RequestTimeTooSkewed</Code>", "correct the clock"),
        (S3, 503, "<Code>SlowDown</Code><Message>Don&apos;t</Message>", "503 [SlowDown: Don't]"),
        (GCS, 403, '{"message": "no list", "reason": "forbidden"}', "allow the pods' workload identity"),
        (GCS, 403, '{"message": "kept", "reason": "retentionPolicyNotMet"}', "immutability policy [kept]"),
        (S3._replace(kind="azure"), 409, "<Code>BlobImmutableDueToPolicy</Code>", "forbids replacing files"),
    ],
)
def test_refusals_that_no_local_server_gives(repository, status, body, message):
    line = failed(
        OSError(f"HTTP request failed with {status}:\n*** Response Content ***:\n{body}"), repository
    )
    assert line.startswith(str(repository))
    assert message in line


def test_an_error_of_postgresql_is_not_blamed_on_the_repository():
    assert failed(OSError(TIMEOUT), S3) == "ERROR:  canceling statement due to statement timeout"


@pytest.mark.parametrize(("command", "is_blamed"), [("info", True), ("backup", False)])
def test_only_a_stalled_listing_is_blamed_on_the_repository(command, is_blamed):
    message = failed(CommandFailed(["pgbackrest", command], None, "\nno progress for 120 s"))
    assert ("did not answer in time" in message) == is_blamed


def test_archiving_still_recognizes_the_errors_on_which_it_begins_again():
    missing = (
        f"repo1: [FileMissingError] {INFO}:\nFileMissingError: unable to open missing file '/a/archive.info'"
    )
    conflict = "repo1: WAL file already exists in the repo1 archive with a different checksum"
    assert NO_STANZA.search(failed(OSError(missing), S3))
    assert CONFLICT.search(failed(OSError(conflict), S3))
