"""What pgpool reads: the files in its run folder."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.settings import Secrets, Settings, SettingsError
from ha.base.template import fill
from ha.databases.saslprep import prepare
from ha.net.certificate_reload import ensure
from ha.pgpool.pcp import PCP_USER, md5
from ha.postgres.platform_sessions import HOME

__all__ = ["check", "has_password", "own_passwords", "reads_spread", "render", "write"]

WRITE_FUNCTIONS = (
    "nextval",
    "setval",
    "lastval",
    "currval",
    "set_config",
    "txid_current",
    "pg_current_xact_id",
    "pg_current_wal_.*",
    "pg_advisory_.*",
    "pg_try_advisory_.*",
    "pg_notify",
    "pg_logical_emit_message",
    "lo_.*",
)
RESERVED = 5
"""Children beside those for ordinary clients: for the agent's probe and other sessions of `monitor`, and to refuse."""
PASSWORD_BYTES = 1000
"""What pgpool's buffers hold (MAX_PASSWORD_SIZE in pool.h), once everything is escaped."""


def reads_spread(sync_standbys: int, readers: int = 0) -> bool:
    """Whether reads may go to standbys: what a standby shows must be on as many nodes as an acknowledged write.

    A row that a standby shows is there and on its primary. That is k+1 nodes for k = 1 and too few for k = 2, so with
    five nodes a new primary may lack what a client has read. A standby cannot hold back what it has replayed.
    Whoever asks for readers has chosen to do without that (docs/how-to/scaling.md).
    """
    return sync_standbys <= 1 or readers > 0


def check(key: str, password: str) -> None:
    """Raise SettingsError for one that pgpool cannot use."""
    if not password.isprintable() or len(password.encode()) > PASSWORD_BYTES:
        raise SettingsError(f"secret {key}: must be printable characters, {PASSWORD_BYTES} bytes at most")


def own_passwords(secrets: Secrets) -> dict[str, str]:
    """Those with which a pool logs in for itself, now or in a rotation's next stage."""
    of_twin = twin_logins.password(secrets, "monitor")
    return {
        "monitor": secrets.monitor_password,
        **({twin_logins.twin("monitor"): of_twin} if of_twin else {}),
    }


def has_password(run: Path, user: str, password: str) -> bool:
    """Whether pgpool's files have this one. Raises OSError."""
    begins = _line(user, password, None).rstrip("\n")
    lines = (run / "pool_passwd").read_text(encoding="utf-8").split("\n")
    return any(line == begins or line.startswith(f"{begins}:") for line in lines)


def render(
    settings: Settings,
    run: Path,
    passwords: Mapping[str, str],
    avoided: Sequence[str] = (),
    tls: tuple[Path, Path] | None = None,
    verifiers: Mapping[tuple[str, str], str] = {},
) -> dict[str, str]:
    """File name → content of what pgpool reads. Raises SettingsError.

    passwords: of the roles that log in beside `monitor`; SCRAM needs them in clear. avoided: standbys that get no
    new sessions. tls: the certificate for clients who ask for TLS, and its key. verifiers: what the servers keep, by
    role and password, as far as it is known.
    """
    secrets = settings.secrets
    secrets.require("monitor_password", "pcp_password", "read_token")
    for name in ("monitor", "pcp", "todo"):
        check(f"{name}-password", getattr(secrets, f"{name}_password"))
    passwords = {**own_passwords(secrets), **passwords}
    return {
        "pgpool.conf": fill(
            "pgpool.conf",
            run=run,
            port=settings.port,
            read_port=settings.read_port,
            reserved=RESERVED,
            tls=tls,
            mode=settings.tls.mode,
            pcp_port=settings.pgpool.pcp_port,
            members=settings.instances,
            pools=settings.pools,
            avoided=avoided,
            home=HOME,
            monitor=twin_logins.user(secrets, "monitor"),
            pool=settings.pgpool,
            write_functions=WRITE_FUNCTIONS,
            reads_spread=reads_spread(settings.sync_standbys, settings.readers),
        ),
        "pool_hba.conf": fill(
            "pool_hba.conf", users=[_quote(user) for user in passwords], mode=settings.tls.mode
        ),
        "pool_passwd": "".join(
            _line(user, password, verifiers.get((user, password))) for user, password in passwords.items()
        ),
        "pcp.conf": f"{PCP_USER}:{md5(secrets.pcp_password.encode()).decode()}\n",
    }


def _line(user: str, password: str, verifier: str | None) -> str:
    """One of pool_passwd: the password for the servers, then the verifier by which clients are asked for it.

    Without one pgpool makes its own for each login, and refuses PgBouncer's `auth_query`, which has the servers'.
    """
    fields = [user, f"TEXT{prepare(password)}", *([user, verifier] if verifier else [])]
    return ":".join(map(_escape, fields)) + "\n"


def _escape(text: str) -> str:
    """Keep ':' from ending a name or a password, as getNextToken in pool_passwd.c reads it."""
    return text.replace("\\", r"\\").replace(":", r"\:")


def _quote(user: str) -> str:
    """A name that is no keyword, whatever it is (next_token in pool_hba.c)."""
    return '"' + user.replace('"', '""') + '"'


def write(
    settings: Settings,
    run: Path,
    passwords: Mapping[str, str],
    avoided: Sequence[str] = (),
    verifiers: Mapping[tuple[str, str], str] = {},
) -> None:
    """Render into `run`. Raises SettingsError, and OSError or CommandFailed when it cannot."""
    tls = ensure(run, settings.pools)
    for name, text in render(settings, run, passwords, avoided, tls, verifiers).items():
        put(run / name, text)
