"""Start a primary, a standby and pgpool on loopback addresses, with the pooler's real configuration files."""

import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import psycopg2

from ha.base.process import stop
from ha.base.settings import Secrets, Settings
from ha.databases.scram import verifier_of
from ha.pgpool import config
from ha.pgpool.process import FAST_STOP_S
from ha.tests.certificates import install

POOLER, PORT, READ_PORT = "127.0.0.1", 5432, 5433
INSTANCES = {"postgres-0": "127.0.0.2", "postgres-1": "127.0.0.3"}
"""The primary and the standby. The container's /etc/hosts must have these names."""
DATABASE, PASSWORD = "todo", "sandbox"
POOLER_ROLE, BACKEND_ROLE = "todo", "made_with_sql"
"""pgpool checks the password of the first role itself, and forwards the second role's login to PostgreSQL."""
START_S = 120
HA_JSON = {
    "cluster": "sandbox",
    "members": ["postgres-0", "postgres-1", "postgres-2"],
    "pools": "localhost",
    "sync_standbys": 1,
    "port": PORT,
    "read_port": READ_PORT,
    "agent_port": 8008,
    "postgres": {"max_connections": 100, "shared_buffers_mb": 32},
    "timing": {
        "profile": "safe",
        "monitor_interval_s": 1,
        "reconnect_attempts": 3,
        "reconnect_interval_s": 1,
        "connect_timeout_s": 1,
        "election_rerun_s": 3,
        "wal_sender_timeout_s": 3,
    },
    "pgpool": {
        "num_init_children": 8,
        "pcp_port": 9898,
        "connect_timeout_ms": 10000,
        "search_primary_timeout_s": 30,
    },
}
SETTINGS = Settings.parse(
    HA_JSON, Secrets(monitor_password=PASSWORD, pcp_password=PASSWORD, read_token=PASSWORD), "pgpool"
)
OVERRIDES = {
    "listen_addresses": f"'{POOLER}'",
    # Replace a child at once when a bad packet makes it exit. Dynamic management checks only every 2 s.
    "process_management_mode": "static",
    "sr_check_database": f"'{DATABASE}'",
}


def connect(user: str = POOLER_ROLE, port: int = PORT, **options: str) -> psycopg2.extensions.connection:
    """Log in through pgpool, in autocommit mode. Raises psycopg2.OperationalError."""
    options = {"connect_timeout": "30", **options}
    connection = psycopg2.connect(
        host=POOLER, port=port, user=user, password=PASSWORD, dbname=DATABASE, **options
    )
    connection.autocommit = True
    return connection


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@contextmanager
def _postgres(data: Path, address: str) -> Iterator[Path]:
    """Run PostgreSQL and yield the directory of its Unix socket."""
    sockets = data.with_suffix(".sockets")
    sockets.mkdir()
    options = f"-c listen_addresses={address} -c unix_socket_directories={sockets} -c fsync=off"
    _run("pg_ctl", "start", "-D", data, "-l", data / "log", "-o", options, "-t", str(START_S))
    try:
        yield sockets
    finally:
        if (data / "postmaster.pid").exists():
            _run("pg_ctl", "stop", "-D", data, "-m", "immediate")


def _configure_pgpool(folder: Path, verifier: str, overrides: dict[str, str]) -> None:
    config.write(SETTINGS, folder, {POOLER_ROLE: PASSWORD}, verifiers={(POOLER_ROLE, PASSWORD): verifier})
    text = (folder / "pgpool.conf").read_text()
    for key, value in overrides.items():
        text = re.sub(rf"(?m)^{key} = .*", f"{key} = {value}", text)
    (folder / "pgpool.conf").write_text(text)
    (folder / "pgpool_status").write_text("up\nup\ndown\n")


@contextmanager
def _pgpool(folder: Path, log: Path) -> Iterator[None]:
    command = ["pgpool", "-n", "-f", "pgpool.conf", "-a", "pool_hba.conf", "-F", "pcp.conf"]
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as pgpool,
    ):
        try:
            deadline = time.monotonic() + START_S
            while "successfully started" not in (text := log.read_text(errors="replace")):
                assert pgpool.poll() is None and time.monotonic() < deadline, f"pgpool did not start:\n{text}"  # noqa: PT018
                time.sleep(0.2)
            yield
        finally:
            # pgpool waits for ever for a worker that it has forked just before the signal. The agent kills it too.
            stop(pgpool, signal.SIGINT, within_s=FAST_STOP_S, beat=lambda: None)


@contextmanager
def running(folder: Path, log: Path, **overrides: str) -> Iterator[None]:
    """Run the three servers with their files in `folder`. pgpool writes its log, and any sanitizer report, to `log`."""
    (primary, primary_address), (standby, standby_address) = ((folder / n, a) for n, a in INSTANCES.items())
    verifier = verifier_of(PASSWORD, b"0123456789abcdef", 4096)
    with ExitStack() as stack:
        _run("initdb", "--no-sync", "--auth-local=trust", "--auth-host=scram-sha-256", "--no-locale", primary)
        certificate, key = install(folder, "localhost", *INSTANCES)
        with (primary / "postgresql.conf").open("a") as parameters:
            parameters.write(f"ssl = on\nssl_cert_file = '{certificate}'\nssl_key_file = '{key}'\n")
        sockets = stack.enter_context(_postgres(primary, primary_address))
        with (
            closing(psycopg2.connect(host=str(sockets), dbname="postgres")) as admin,
            admin.cursor() as cursor,
        ):
            admin.autocommit = True
            for role in (POOLER_ROLE, BACKEND_ROLE, "monitor"):
                cursor.execute(f"CREATE ROLE {role} LOGIN CREATEDB PASSWORD %s", (verifier,))
            cursor.execute(f"CREATE DATABASE {DATABASE} OWNER {POOLER_ROLE}")
        _run("pg_basebackup", "-h", sockets, "-D", standby, "-R", "--no-sync", "--checkpoint=fast")
        stack.enter_context(_postgres(standby, standby_address))
        _configure_pgpool(folder, verifier, OVERRIDES | overrides)
        stack.enter_context(_pgpool(folder, log))
        yield
