"""The agent's route for `ha site`. It exists only with the setting `site`."""

from __future__ import annotations

from typing import Any

from ha.base.credentials import Accepted
from ha.base.timeouts import COMMAND_S
from ha.decider.loop import Decider
from ha.net.http import Answer, Route
from ha.site.decide import Do, SiteAction
from ha.site.marker import SITE
from ha.site.site import Site

__all__ = ["site_route"]


def site_route(site: Site, decider: Decider) -> Route:
    """Return the route that starts a switch on the primary, and takes the other orders on a standby site."""

    def handle(body: Any) -> Answer:
        if site.is_inert:
            return Answer(409, "this installation is a copy, and takes no part in the sites")
        why: str | None
        match body:
            case {"do": "switch", "to": str(to)} if SITE.fullmatch(to):
                why = decider.requests.ask(SiteAction(Do.RETIRE, to=to), COMMAND_S).why
            case {"do": "take-over"}:
                why = site.take_over(without_repository=body.get("without_repository") is True)
            case {"do": "hurry"}:
                why = site.prepare_switch()
            case {"do": "inspect"}:
                return Answer(200, site.inspect_copy())
            case _:
                return Answer(
                    400, "do must be switch, with a site's name in `to`, or take-over, hurry or inspect"
                )
        return Answer(409, why) if why else Answer(200, "done")

    return Route("POST", "/site", handle, Accepted(site.instance.settings.secrets, "peer_token"))
