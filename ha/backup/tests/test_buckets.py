"""Backup, expiry, restore and each error message, with the real pgBackRest and servers that others have written."""

import json
import os
import socket
import subprocess
import threading
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count

import pytest

from ha.backup import pgbackrest, repository_config
from ha.backup.base_backups.expiry import full_backups_to_keep
from ha.backup.failure import failed
from ha.backup.identity.copy_or_replacement import Installation, Place
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.tests.bucket_servers import (
    AZURE,
    DOWN,
    GCS,
    MISNAMED,
    OAUTH,
    SECRET,
    bucket_servers,
    google_key,
)
from ha.base.process import CommandFailed, run
from ha.base.settings import SettingsError
from ha.tests.image_programs import image_program
from ha.tests.local_postgres import BINARIES, local_postgres

pytestmark = [pytest.mark.full, pytest.mark.backup]

LINEAGE, OWNER = "20261218-210405-3f9c", Installation("ours", Place("kube-flask/postgres"))
NAMES = (f"bucket-{number}" for number in count())
run_to_end = partial(run, timeout_s=600)


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{image_program('postgres', 'pgbackrest').parent}:{os.environ['PATH']}")
        patch.setattr(repository_config, "HOME", "postgres")
        # The machine's PostgreSQL may lack a parameter of PGOPTIONS.
        patch.setattr(pgbackrest, "SESSION", {})
        patch.setenv("PGBACKREST_JOB_RETRY", "0")
        for name in ("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"):
            patch.delenv(name, raising=False)
        with bucket_servers(tmp_path_factory.mktemp("buckets")) as running:
            yield running


@pytest.fixture(scope="module")
def primary(servers, new_database):
    def with_large_segments(data):
        new_database(data)
        resetwal = [BINARIES[-1].with_name("pg_resetwal"), "--wal-segsize=16", data]
        subprocess.run(resetwal, user="postgres", cwd="/", check=True)

    with local_postgres(with_large_segments, "min_wal_size=32MB", "wal_keep_size=1GB") as postgres:
        yield postgres


class Agent:
    """Runs pgBackRest as the primary's agent does."""

    def __init__(self, settings, primary, mounted, bucket):
        # Without a key, pgBackRest would ask Google's metadata server.
        assert bucket.settings.kind != "gcs" or bucket.files["key.json"]
        self.primary = primary
        [(self.archived,)] = primary.query("SELECT pg_walfile_name(pg_switch_wal())")
        mounted.mkdir()
        for name, text in bucket.files.items():
            if text is not None:
                (mounted / name).write_text(text)
        folder = primary.folder
        own = replace(settings, backup=bucket.settings, run=folder, volume=folder, port=primary.port)
        self.tool = ArchiveReader(own, mounted)

    def begin(self):
        self.tool.configure(LINEAGE)
        self.tool.stanzas()
        self.tool.create(LINEAGE)

    def archive(self):
        [(current,)] = self.primary.query("SELECT pg_walfile_name(pg_switch_wal())")
        for file in sorted((self.primary.folder / "data/pg_wal").glob("0*")):
            if self.archived < file.name <= current:
                self.tool.push(LINEAGE, file)
        self.archived = current

    def back_up(self, kind):
        run_to_end(self.tool.backup(LINEAGE, kind, owner=OWNER))
        self.archive()

    def error(self):
        """Return the message with which the first backup fails."""
        try:
            self.begin()
            self.back_up("full")
        except (CommandFailed, OSError, SettingsError) as error:
            # pytest shows this if the message is not the expected one.
            print(getattr(error, "output", error))
            return failed(error)
        pytest.fail("the backup has succeeded")

    @contextmanager
    def restored(self, backup):
        """Run a server on a backup and all WAL since."""
        stanza = self.tool.stanza(LINEAGE)

        def restore(data):
            run_to_end(self.tool.restore(LINEAGE, backup.label, data))
            for segment in self.tool.segments_since(stanza, backup.first):
                run_to_end(self.tool.fetch_file(LINEAGE, data, segment.name, data / "pg_wal" / segment.name))
            subprocess.run(["chown", "--recursive", "postgres", data], check=True)

        with local_postgres(restore, "min_wal_size=32MB") as postgres:
            yield postgres


@pytest.fixture
def agent(settings, primary, tmp_path, monkeypatch):
    """Return a function that makes an agent for a bucket."""
    monkeypatch.setenv("PGBACKREST_PG1_PATH", str(primary.folder / "data"))
    return lambda bucket: Agent(settings, primary, tmp_path / next(NAMES), bucket)


@pytest.mark.parametrize(
    ("kind", "options"),
    [("s3", ()), ("s3", ("--with-lock",)), ("azure", ()), ("gcs", ())],
    ids=["s3", "s3 with versions", "azure", "gcs"],
)
def test_backup_expiry_restore_and_deletion(servers, primary, agent, kind, options, monkeypatch):
    one = agent(servers.bucket(kind, next(NAMES), *options).but(path="/prod/shop"))
    tool = one.tool
    if kind == "gcs":
        # fake-gcs-server lacks the header from which pgBackRest takes the ID of an upload in several parts.
        monkeypatch.setenv("PGBACKREST_REPO1_STORAGE_UPLOAD_CHUNK_SIZE", "64MiB")
    one.begin()
    # Random rows do not compress, so that a file is uploaded in several parts.
    primary.query("DROP TABLE IF EXISTS orders")
    primary.query("CREATE TABLE orders AS SELECT gen_random_uuid() AS id FROM generate_series(1, 500000)")
    for backup_type in ("full", "full", "incr"):
        one.back_up(backup_type)
        primary.query("INSERT INTO orders VALUES (gen_random_uuid())")
    one.archive()
    made = tool.stanza(LINEAGE).backups
    assert [backup.full for backup in made] == [True, True, False]

    run_to_end(tool.expire(LINEAGE, full_backups_to_keep(tool.full_backups(LINEAGE), made[1])))
    stanza = tool.stanza(LINEAGE)
    [span] = tool.spans(stanza, RecoveryPoint())
    assert stanza.backups == span.backups == made[1:]
    assert min(segment.number for segment in tool.segments_since(stanza, 0)) == made[1].first
    files = [name for name, about in tool._list(f"backup/{LINEAGE}", "--recurse").items() if "size" in about]
    assert [any(name.startswith(f"{one.label}/") for name in files) for one in made] == [False, True, True]

    contents = "SELECT count(*), sum(hashtext(id::text)) FROM orders"
    with one.restored(made[2]) as restored:
        assert restored.query(contents) == primary.query(contents)

    monkeypatch.delenv("PGBACKREST_PG1_PATH")
    tool.forget(LINEAGE)
    assert tool.stanzas() == []


def test_a_lineage_that_has_lost_only_its_list_of_backups_stays_listed(servers, agent):
    one = agent(servers.bucket("s3", name := next(NAMES), "--with-lock").but(path="/db"))
    one.begin()
    folder = f"s3/{name}/db/backup/{LINEAGE}"
    servers.mc("rm", f"{folder}/backup.info", f"{folder}/backup.info.copy")
    assert one.tool.stanza(LINEAGE).why == pgbackrest.NO_INFO


OTHER_KEY = "b3RoZXI="
NO_KEYS = {"access-key-id": None, "secret-access-key": None}
MISTAKES = {
    "s3 missing": ("s3", {"bucket": "typo"}, "does not exist: create it", "NoSuchBucket"),
    "azure missing": ("azure", {"bucket": "typo"}, "does not exist: create it", "ContainerNotFound"),
    "gcs missing": ("gcs", {"bucket": "typo"}, "does not exist: create it", "Not Found"),
    "s3 region": ("s3", {"region": "us-west-2"}, "another region: correct backup.region", "eu-central-1"),
    "s3 key": ("s3", {"files": {"access-key-id": "other"}}, "refuses the keys: put", "InvalidAccessKeyId"),
    "s3 secret": ("s3", {"files": {"secret-access-key": "other"}}, "refuses the keys: put", "Signature"),
    "s3 no keys": ("s3", {"files": NO_KEYS}, "has no keys: put access-key-id", ""),
    "s3 half of the keys": (
        "s3",
        {"files": {"secret-access-key": None}},
        "needs the key secret-access-key",
        "",
    ),
    "azure key": ("azure", {"files": {"key": OTHER_KEY}}, "refuses the keys: put", "AuthorizationFailure"),
    "azure key not base64": ("azure", {"files": {"key": "no key"}}, "not base64: put", ""),
    "gcs not json": ("gcs", {"files": {"key.json": "no key"}}, "put a valid key.json", ""),
    "gcs other json": ("gcs", {"files": {"key.json": "{}"}}, "put a valid key.json", ""),
    "s3 no name": ("s3", {"host": "typo.test"}, "cannot be reached: check backup.endpoint", "address"),
    "s3 down": ("s3", {"host": DOWN}, "cannot be reached: check backup.endpoint", "Connection refused"),
    "azure account": (
        "azure",
        {"files": {"account": "typo"}},
        "cannot be reached: check the account",
        "address",
    ),
    "s3 web page": ("s3", {"host": OAUTH}, "like an object store: set backup.endpoint", ""),
    "s3 other name": ("s3", {"host": MISNAMED}, "certificate for another name: use a name", ""),
    **{
        f"{kind} ca": (kind, {"files": {"ca.crt": None}}, "not trusted: put its CA", "local issuer")
        for kind in ("s3", "azure", "gcs")
    },
}


def location(bucket):
    settings = bucket.settings
    azure = AZURE.replace("acme", bucket.files.get("account", ""))
    endpoint = {"s3": settings.host, "azure": azure, "gcs": GCS}[settings.kind]
    return f"{settings.bucket} at {endpoint}"


def assert_names(message, bucket, *parts):
    assert message.startswith("the backup repository (")
    assert [part for part in (location(bucket), *parts) if part not in message] == [], message
    assert "\n" not in message
    assert SECRET not in message


@pytest.mark.parametrize(("kind", "mistake", "advice", "detail"), MISTAKES.values(), ids=MISTAKES)
def test_an_error_names_the_bucket_the_endpoint_the_cause_and_the_remedy(
    servers, agent, monkeypatch, kind, mistake, advice, detail
):
    if mistake.get("host") == DOWN:
        # pgBackRest retries a refused connection for nine times as long as this.
        monkeypatch.setattr(repository_config, "SILENT_S", 1)
    bucket = servers.bucket(kind, next(NAMES)).but(**mistake)
    assert_names(agent(bucket).error(), bucket, advice, detail)


@pytest.mark.parametrize("kind", ["s3", "azure", "gcs"])
def test_another_passphrase(servers, agent, kind):
    bucket = servers.bucket(kind, next(NAMES))
    agent(bucket).begin()
    other = agent(bucket.but({"password": "another"}))
    assert_names(other.error(), bucket, "another passphrase", "backup.passphrase_secret")
    assert_names(other.tool.stanza(LINEAGE).why, bucket, "another passphrase")


def test_a_role_that_does_not_trust_the_pods(servers, agent, tmp_path, monkeypatch):
    (token := tmp_path / "token").write_text("a token")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(token))
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::111122223333:role/backups")
    bucket = servers.bucket("s3", next(NAMES)).but(NO_KEYS)
    message = agent(bucket).error()
    assert_names(message, bucket, "refuses the IAM role", "trust policy")
    assert "passphrase" not in message


def test_a_deleted_service_account(servers, agent):
    bucket = servers.bucket("gcs", next(NAMES)).but({"key.json": google_key("gone@example.test")})
    assert_names(agent(bucket).error(), bucket, "put a valid key.json", "account not found")


@pytest.mark.parametrize("actions", [["s3:GetObject", "s3:PutObject"], ["s3:ListBucket", "s3:GetObject"]])
def test_a_missing_permission_is_not_blamed_on_the_keys(servers, agent, tmp_path, actions):
    bucket = servers.bucket("s3", name := next(NAMES)).but({"access-key-id": name})
    statement = {"Effect": "Allow", "Action": actions, "Resource": [f"arn:aws:s3:::{name}*"]}
    (policy := tmp_path / "policy").write_text(
        json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )
    servers.mc("admin", "user", "add", "s3", name, SECRET)
    servers.mc("admin", "policy", "create", "s3", name, policy)
    servers.mc("admin", "policy", "attach", "s3", name, f"--user={name}")
    assert_names(agent(bucket).error(), bucket, "denies access: allow", "AccessDenied")


def test_a_quota(servers, agent):
    bucket = servers.bucket("s3", name := next(NAMES))
    servers.mc("quota", "set", f"s3/{name}", "--size=100KB")
    assert_names(agent(bucket).error(), bucket, "is full: enlarge it or its quota")


def test_a_server_without_tls(servers, agent):
    bucket = servers.bucket("s3", next(NAMES)).but(host=DOWN, port=80)
    with ThreadingHTTPServer((DOWN, 80), BaseHTTPRequestHandler) as plain:
        threading.Thread(target=plain.serve_forever, daemon=True).start()
        try:
            assert_names(agent(bucket).error(), bucket, ":80) does not serve HTTPS", "backup.endpoint")
        finally:
            plain.shutdown()


def test_a_server_that_never_answers(servers, agent, monkeypatch):
    monkeypatch.setattr(repository_config, "SILENT_S", 1)
    bucket = servers.bucket("s3", next(NAMES)).but(host=DOWN)
    with socket.create_server((DOWN, 443)):
        assert_names(agent(bucket).error(), bucket, "did not answer in time: check backup.endpoint")
