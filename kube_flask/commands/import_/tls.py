"""Choose `tls.mode`, so that the application connects after the move as it did before."""

from __future__ import annotations

from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.values import at, is_on

__all__ = ["translate_tls"]


def translate_tls(draft: Draft) -> None:
    """Admit clients without TLS, unless they can use it at the old release and all through the move."""
    has_tls = all(is_on(at(draft.release.values, f"{pods}.tls.enabled")) for pods in ("pgpool", "postgresql"))
    is_renamed = any(new != old for new, old in draft.value("move.databases", {}).items())
    if not has_tls:
        draft.set("tls.mode", "prefer", why="the chart runs without TLS; remove this once all clients use it")
    elif is_renamed:
        draft.set("tls.mode", "prefer", why="until the switch, the new database name works only without TLS")
    else:
        draft.notes.append(
            "The chart offers TLS, and kube-flask requires it. If a client connects without TLS, as Gitea and Node's "
            "pg do by default, add `tls: {mode: prefer}`."
        )
