"""Build the connection strings and slot names with which the instances reach each other."""

from __future__ import annotations

from ha.base import twin_logins
from ha.base.settings import Member, Settings
from ha.net import tls
from ha.quorum.record import Epoch

__all__ = ["conninfo", "fetch_settings", "slot_name", "upstream_settings"]


def conninfo(settings: Settings, member: Member, **extra: str) -> str:
    """Return the connection string with which repmgr and walreceivers reach an instance.

    The keepalives and tcp_user_timeout close a connection to a vanished node within 5 s.
    """
    parts = {
        "host": member.host,
        "port": str(settings.port),
        "user": twin_logins.user(settings.secrets, "repmgr"),
        "passfile": str(settings.run / "pgpass"),
        "connect_timeout": str(settings.timing.connect_timeout_s),
        "keepalives": "1",
        "keepalives_idle": "5",
        "keepalives_interval": "2",
        "keepalives_count": "2",
        "tcp_user_timeout": "5000",
        **tls.keywords(settings),
        "gssencmode": "disable",
        **extra,
    }
    return " ".join(f"{key}={value}" for key, value in parts.items())


def upstream_settings(settings: Settings, primary: Member, epoch: Epoch) -> dict[str, str]:
    """Return primary_conninfo and primary_slot_name for streaming from `primary`, valid only during `epoch`."""
    return {
        # Logical slot synchronization needs a dbname. The walreceiver ignores it.
        "primary_conninfo": conninfo(settings, primary, dbname="repmgr", application_name=settings.me),
        "primary_slot_name": slot_name(settings.self_member, epoch),
    }


def fetch_settings(settings: Settings, standby: Member) -> dict[str, str]:
    """Return primary_conninfo for copying WAL from another standby.

    Under this name the connection acknowledges no commit, even if that standby is promoted meanwhile.
    """
    return {"primary_conninfo": conninfo(settings, standby, application_name=f"fetch-{settings.me}")}


def slot_name(member: Member, epoch: Epoch) -> str:
    """Return an instance's slot name for one epoch, so that a stale walreceiver finds no slot on a newer primary."""
    return f"node_{member.node_id}_epoch_{epoch}"
