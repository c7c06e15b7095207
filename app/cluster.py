"""The /cluster page: the primary, its standbys, where each pooler pod sends writes, and the last failovers."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

from flask import Blueprint, Flask, current_app, render_template

from app.agents import Agents, Poll, Poller
from app.banner import banner
from app.diagram import diagram
from app.failovers import PHASES, failovers
from app.settings import Settings
from app.tls import Tls

__all__ = ["PHASES", "init_app"]

bp = Blueprint("cluster", __name__)


class Page:
    """Renders the page once per poll, however many visitors request it."""

    def __init__(self, settings: Settings) -> None:
        self._names = [member.name for member in settings.cluster_members]
        agents = settings.cluster_members, settings.cluster_pools
        self._agents = Agents(partial(Poller, *agents, settings.cluster_token_file, Tls.of(settings.url)))
        self._rendered: tuple[Poll, str] | None = None

    def html(self) -> str:
        """Return the page for the latest poll."""
        poll, rendered = self._agents.latest(), self._rendered
        if rendered is None or rendered[0] is not poll:
            rendered = self._rendered = poll, self._render(poll)
        return rendered[1]

    def _render(self, poll: Poll) -> str:
        shown = diagram(self._names, poll)
        lists = [answer.body for answer in poll.failovers if answer.body]
        changes = failovers(self._names, lists)
        is_known = changes or (lists and all(answer.body or answer.has_failed for answer in poll.failovers))
        return render_template(
            "cluster.html",
            at=datetime.fromtimestamp(poll.at, UTC),
            diagram=shown,
            banner=banner(shown, poll),
            failovers=changes if is_known else None,
            phases=PHASES,
        )


def init_app(app: Flask, settings: Settings) -> None:
    """Add the page and its link, if the settings name any instances."""
    if settings.cluster_members:
        app.extensions["cluster"] = Page(settings)
        app.jinja_env.globals["has_cluster"] = True
        app.register_blueprint(bp)


@bp.get("/cluster")
def show() -> str:
    """Show the cluster's current state, without using the database."""
    page: Page = current_app.extensions["cluster"]
    return page.html()
