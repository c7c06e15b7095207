"""Choose `tls.mode`, so that the application connects after the move as it did before."""

from __future__ import annotations

from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.values import at, is_on

__all__ = ["translate_tls"]


def translate_tls(draft: Draft) -> None:
    """Admit clients without TLS, as Bitnami's chart does even if it offers TLS."""
    has_tls = any(is_on(at(draft.release.values, f"{pods}.tls.enabled")) for pods in ("pgpool", "postgresql"))
    reason = "the chart also admits clients without TLS" if has_tls else "the chart runs without TLS"
    draft.set("tls.mode", "prefer", why=f"{reason}; remove this after the move, once all clients use it")
