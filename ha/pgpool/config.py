"""Render pgpool's configuration and password files into its run directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.names import all_poolers
from ha.base.settings import Secrets, Settings, SettingsError
from ha.base.template import fill
from ha.databases.saslprep import prepare
from ha.net.certificate_reload import paths
from ha.pgpool.pcp import PCP_USER, md5
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["check", "has_password", "own_passwords", "reading_instances", "render", "write"]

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
"""Child processes beyond the client limit. They serve the `monitor` role, and refuse clients when pgpool is full."""
PASSWORD_BYTES = 1000
"""The longest password that fits pgpool's buffers after escaping (MAX_PASSWORD_SIZE in pool.h)."""


def reading_instances(settings: Settings) -> list[str]:
    """Return the instances that may serve reads while they are standbys.

    A row that a client has read must survive a failover, so it must be on as many instances as an acknowledged write:
    k+1, with k synchronous standbys. A row that a voting standby shows is only known to be there and on the primary.
    That is enough for k = 1, but not for k = 2 (five instances), and a standby cannot hide what it has replayed. A read
    replica receives only acknowledged WAL.
    """
    return [one.name for one in settings.instances if one.is_reader or settings.sync_standbys <= 1]


def check(key: str, password: str) -> None:
    """Raise SettingsError if pgpool cannot use this password."""
    if not password.isprintable() or len(password.encode()) > PASSWORD_BYTES:
        raise SettingsError(f"secret {key}: must be printable characters, {PASSWORD_BYTES} bytes at most")


def own_passwords(secrets: Secrets) -> dict[str, str]:
    """Return the pooler's own passwords by role: `monitor`, and its twin, a second login used during a rotation."""
    of_twin = twin_logins.password(secrets, "monitor")
    return {
        "monitor": secrets.monitor_password,
        **({twin_logins.twin("monitor"): of_twin} if of_twin else {}),
    }


def has_password(run: Path, user: str, password: str) -> bool:
    """Return whether pool_passwd has this password for this user. Raises OSError."""
    begins = _line(user, password, None).rstrip("\n")
    lines = (run / "pool_passwd").read_text(encoding="utf-8").split("\n")
    return any(line == begins or line.startswith(f"{begins}:") for line in lines)


def render(
    settings: Settings,
    run: Path,
    passwords: Mapping[str, str],
    avoided: Sequence[str] = (),
    verifiers: Mapping[tuple[str, str], str] = {},
) -> dict[str, str]:
    """Return the content of each of pgpool's files, by file name. Raises SettingsError.

    passwords: the clear-text passwords, which SCRAM needs, of all roles except `monitor`.
    avoided: standbys that get no new sessions.
    verifiers: the instances' SCRAM verifiers by (role, password), as far as they are known.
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
            tls=paths(run),
            pcp_port=settings.pgpool.pcp_port,
            members=settings.instances,
            pools=all_poolers(settings),
            avoided=avoided,
            home=HOME,
            monitor=twin_logins.user(secrets, "monitor"),
            pool=settings.pgpool,
            write_functions=WRITE_FUNCTIONS,
            reading=reading_instances(settings),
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
    """Return a line of pool_passwd: the password for backend logins, then the SCRAM verifier for client logins.

    Without a verifier, pgpool generates one with a new salt for each login. A login through PgBouncer's `auth_query`
    relies on the verifier stored in PostgreSQL, so pgpool would refuse it.
    """
    fields = [user, f"TEXT{prepare(password)}", *([user, verifier] if verifier else [])]
    return ":".join(map(_escape, fields)) + "\n"


def _escape(text: str) -> str:
    """Escape ':' and backslashes for getNextToken in pgpool's pool_passwd.c."""
    return text.replace("\\", r"\\").replace(":", r"\:")


def _quote(user: str) -> str:
    """Quote a role name, so that pool_hba.conf cannot read it as a keyword (next_token in pgpool's pool_hba.c)."""
    return '"' + user.replace('"', '""') + '"'


def write(
    settings: Settings,
    run: Path,
    passwords: Mapping[str, str],
    avoided: Sequence[str] = (),
    verifiers: Mapping[tuple[str, str], str] = {},
) -> None:
    """Write pgpool's files into `run`. Raises SettingsError, OSError and CommandFailed."""
    for name, text in render(settings, run, passwords, avoided, verifiers).items():
        put(run / name, text)
