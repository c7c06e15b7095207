"""pgBackRest's configuration for each kind of repository, and the search for commits and restore points."""

from __future__ import annotations

import configparser
import json
import shutil
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from ha.backup.catalog import Backup, Stanza, choose
from ha.backup.pgbackrest import SESSION, PgBackRest, failed
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.repository_config import configuration, save_passphrase
from ha.backup.restore.archive_reader import NEXT, ArchiveReader
from ha.base.settings import Settings, SettingsError
from ha.base.tests.test_settings import backup_settings
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment, segment_named

LINEAGE = "20261218-210405-3f9c"
AWS = backup_settings("s3", host="s3.eu-central-1.amazonaws.com", bucket="acme-db", region="eu-central-1")
VOLUME = backup_settings(
    "volume", host="backup.kube-flask.svc.cluster.local", port=8432, bucket="backup", region="none"
)


def written(settings: Settings, backup: Backup, folder: Path, **mounted: str) -> dict[str, str]:
    for name, value in {"password": "hidden", **mounted}.items():
        (folder / name.replace("_", "-").replace("-dot-", ".")).write_text(value)
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(configuration(replace(settings, backup=backup), LINEAGE, folder))
    assert parser.sections() == ["global", LINEAGE]
    assert parser[LINEAGE]["pg1-path"] == str(settings.volume / "pgdata")
    return dict(parser["global"])


def test_everything_is_encrypted_and_only_the_agent_archives(settings: Settings, tmp_path: Path) -> None:
    said = written(settings, VOLUME, tmp_path)
    assert (said["repo1-cipher-type"], said["repo1-cipher-pass"]) == ("aes-256-cbc", "hidden")
    assert not any("async" in option for option in said)


def test_the_built_in_s3_servers_keys_are_derived_from_the_passphrase(
    settings: Settings, tmp_path: Path
) -> None:
    said = written(settings, VOLUME, tmp_path)
    assert (said["repo1-type"], said["repo1-s3-uri-style"], said["repo1-storage-port"]) == (
        "s3",
        "path",
        "8432",
    )
    assert said["repo1-s3-key"] == "kube-flask"
    assert "hidden" not in said["repo1-s3-key-secret"]


def test_s3_takes_keys_or_an_identity(settings: Settings, tmp_path: Path) -> None:
    said = written(settings, AWS, tmp_path)
    assert (said["repo1-s3-key-type"], said["repo1-s3-uri-style"]) == ("web-id", "host")
    said = written(settings, AWS, tmp_path, access_key_id="me", secret_access_key="s", ca_dot_crt="x")
    assert (said["repo1-s3-key"], said["repo1-s3-key-secret"]) == ("me", "s")
    assert said["repo1-storage-ca-file"] == str(tmp_path / "ca.crt")
    assert "repo1-s3-key-type" not in said


def test_gcs_takes_a_key_or_an_identity(settings: Settings, tmp_path: Path) -> None:
    gcs = backup_settings("gcs", bucket="acme-db")
    assert written(settings, gcs, tmp_path)["repo1-gcs-key-type"] == "auto"
    said = written(settings, gcs, tmp_path, key_dot_json="{}")
    assert (said["repo1-gcs-key-type"], said["repo1-gcs-key"]) == ("service", str(tmp_path / "key.json"))


def test_azure_takes_an_account_and_its_key(settings: Settings, tmp_path: Path) -> None:
    azure = backup_settings("azure", bucket="backups")
    with pytest.raises(SettingsError, match="needs the key account"):
        written(settings, azure, tmp_path)
    said = written(settings, azure, tmp_path, account="acme", key="k")
    assert (said["repo1-azure-account"], said["repo1-azure-container"]) == ("acme", "backups")


@pytest.mark.parametrize(
    "backup",
    [AWS, backup_settings("gcs", bucket="acme-db"), backup_settings("azure", bucket="acme-db")],
    ids=["s3", "gcs", "azure"],
)
def test_a_users_ca_is_trusted_in_addition_to_the_public_ones(
    settings: Settings, backup: Backup, tmp_path: Path
) -> None:
    options = written(settings, backup, tmp_path, account="acme", key="a2V5")
    assert not {"repo1-storage-ca-file", "repo1-storage-verify-tls"} & options.keys()
    options = written(settings, backup, tmp_path, ca_dot_crt="x")
    assert options["repo1-storage-ca-file"] == str(tmp_path / "ca.crt")
    assert options["repo1-storage-ca-path"] == "/etc/ssl/certs"
    assert "repo1-storage-verify-tls" not in options


@pytest.mark.parametrize("lineage", [LINEAGE, ""])
@pytest.mark.parametrize(
    ("kind", "before", "after"),
    [
        ("gcs", {}, {"key.json": "{}"}),
        ("s3", {}, {"access-key-id": "a", "secret-access-key": "b="}),
        ("s3", {"ca.crt": "x"}, {}),
        ("azure", {"account": "a", "key": "old=="}, {"account": "a", "key": "new==", "ca.crt": "x"}),
    ],
)
def test_each_command_has_the_mounted_credentials(settings, tmp_path, lineage, kind, before, after):
    own, mounted = replace(settings, backup=backup_settings(kind, bucket="b")), tmp_path / "mounted"

    def mount(files):
        shutil.rmtree(mounted, ignore_errors=True)
        mounted.mkdir()
        for name, text in {"password": "hidden", **files}.items():
            (mounted / name).write_text(text)

    def options(text):
        parser = configparser.ConfigParser(interpolation=None)
        parser.read_string(text)
        return {name: dict(section) for name, section in parser.items()}

    tool = PgBackRest(own, mounted)
    mount(before)
    tool.configure(lineage)
    mount(after)
    tool.command("info")
    assert options((tool.folder / "pgbackrest.conf").read_text()) == options(
        configuration(own, lineage, mounted)
    )


@pytest.mark.parametrize(
    ("backup", "files", "remedy"),
    [
        (VOLUME, {}, "the backup Secret must exist"),
        (
            AWS,
            {"passphrase.txt": b"hidden"},
            "backup.passphrase_secret must exist, and have the key password",
        ),
        (AWS, {"password": b"hidden\nhidden\n"}, "as password into the Secret of backup.passphrase_secret"),
        (AWS, {"password": b"hidden\xff"}, "as password into the Secret of backup.passphrase_secret"),
        (AWS, {"password": b"a", "access-key-id": b"hidden\nb"}, "into the Secret of backup.credentials"),
    ],
)
def test_an_unusable_secret_is_an_error_of_the_repository_that_names_the_setting(
    settings: Settings, tmp_path: Path, backup: Backup, files: dict[str, bytes], remedy: str
) -> None:
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    save_passphrase(tmp_path, tmp_path)
    with pytest.raises(SettingsError) as raised:
        configuration(replace(settings, backup=backup), LINEAGE, tmp_path)
    message = failed(raised.value)
    assert message.startswith("the backup repository (")
    assert (backup.host in message, remedy in message, "hidden" in message) == (True, True, False)


def test_only_the_owner_can_read_the_configuration(settings: Settings, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("hidden")
    tool = PgBackRest(replace(settings, backup=VOLUME), tmp_path)
    tool.configure(LINEAGE)
    file = tool.folder / "pgbackrest.conf"
    before = file.stat()
    tool.configure(LINEAGE)
    assert before.st_mode & 0o777 == 0o600
    assert file.stat().st_ino == before.st_ino


class Archive(ArchiveReader):
    """Segments 1 to 60 of timeline 2, stored one per second from time 1000. `dumps` holds pg_waldump's output."""

    def __init__(self, settings: Settings, dumps: dict[int, str]) -> None:
        super().__init__(settings)
        self.dumps, self.read = dumps, list[int]()
        self.history = f"1\t0/{3 * SEGMENT_BYTES:X}\tx\n"

    def _run(self, *words: str, **_: object) -> str:
        if "repo-get" in words:
            assert words[-1] == f"archive/{LINEAGE}/17-1/00000002.history"
            return self.history
        names = {
            f"{Segment(n, 2).name}-{'0' * 40}.zst": {"type": "file", "time": 1000 + n} for n in range(1, 61)
        }
        folder = Segment(1, 2).name[:16]
        top = {"00000002.history": {"type": "file", "time": 1}, folder: {"type": "path"}}
        return json.dumps({".": {"type": "path"}, **(names if words[-1].endswith(folder) else top)})

    def _dump(self, path: str, kind: str) -> str:
        segment = segment_named(path.rpartition("/")[2].partition("-")[0])
        assert segment is not None
        self.read.append(segment.number)
        return self.dumps.get(segment.number, "")


def commit(second: int) -> str:
    return f"desc: COMMIT 1970-01-01 {second // 3600:02}:{second // 60 % 60:02}:{second % 60:02}.5 UTC"


def at(second: int) -> RecoveryPoint:
    return RecoveryPoint(datetime.fromtimestamp(second, UTC))


def stanza(*stops: int) -> Stanza:
    made = (
        Backup(f"at {1002 + n}", True, 1002 + n, first=n, last=n, timeline=1, stop=stop)
        for n, stop in enumerate(stops, 1)
    )
    return Stanza(LINEAGE, tuple(made), "17-1")


def test_a_target_before_a_long_import_transaction_is_reachable(settings: Settings) -> None:
    """Segments 20 to 60 have no commit, as during an import in one transaction."""
    archive = Archive(settings, {number: commit(999 + number) for number in range(1, 20)})
    [span] = archive.spans(stanza(1), at(1010))
    assert span.ends is not None
    assert span.ends > datetime.fromtimestamp(1010, UTC)
    assert len(archive.read) <= NEXT
    [span] = archive.spans(stanza(1))
    assert span.ends is not None
    assert span.ends.timestamp() > 1015


def test_a_time_before_the_first_backup_gets_the_whole_restorable_range(settings: Settings) -> None:
    archive, made = Archive(settings, {number: commit(999 + number) for number in range(1, 61)}), stanza(1)
    message = choose(made, at(900), archive.spans(made, at(900)))
    assert message.endswith("any time from 1970-01-01 00:16:43 UTC to 1970-01-01 00:17:39 UTC")


def test_the_last_commit_has_its_position(settings: Settings) -> None:
    dump = "".join(
        f"rmgr: Transaction tx: 9, lsn: 0/3A0000{lsn}, prev 0/3A000000, {commit(1050)}\n" for lsn in (28, 90)
    )
    found = Archive(settings, {58: dump}).last_commit(stanza(1))
    assert (found.timeline, found.lsn) == (2, 0x3A000090)


def test_latest_and_restore_points_need_no_search_for_commits(settings: Settings) -> None:
    archive = Archive(settings, {})
    for wanted in (RecoveryPoint(), RecoveryPoint(name="here")):
        assert [span.ends for span in archive.spans(stanza(1), wanted)] == [None]
    assert archive.read == []


def test_a_backup_on_an_abandoned_branch_cannot_be_restored(settings: Settings) -> None:
    archive = Archive(settings, {})
    [span] = archive.spans(stanza(SEGMENT_BYTES, 3 * SEGMENT_BYTES + 1), RecoveryPoint())
    assert [backup.ended for backup in span.backups] == [1003]


def test_a_restore_point_is_looked_for_from_the_end(settings: Settings) -> None:
    archive = Archive(settings, {57: "desc: RESTORE_POINT here\n", 1: "desc: RESTORE_POINT early\n"})
    made = stanza(1, 1)
    of = archive.spans(made, RecoveryPoint(name="here"))
    assert archive.find_point(made, of, "here")
    assert {60, 59, 58, 57} <= set(archive.read) <= set(range(40, 61))
    assert not archive.find_point(made, of, "her")
    later = [replace(span, backups=span.backups[1:]) for span in of]
    assert not archive.find_point(made, later, "early")


def test_global_session_timeouts_do_not_abort_a_backup() -> None:
    for name in ("statement_timeout", "lock_timeout", "transaction_timeout", "idle_session_timeout"):
        assert f"-c {name}=0" in SESSION["PGOPTIONS"]


def test_the_repository_is_in_the_clusters_folder_unless_a_path_is_set(
    settings: Settings, tmp_path: Path
) -> None:
    assert written(settings, AWS, tmp_path)["repo1-path"] == "/kube-flask"
    assert written(settings, replace(AWS, path="/prod/db"), tmp_path)["repo1-path"] == "/prod/db"
