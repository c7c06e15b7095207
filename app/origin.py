"""Protect the forms and the API against cross-site request forgery (CSRF).

The check needs no token and no shared secret, because browsers state where a request comes from. It follows Go's
net/http.CrossOriginProtection. Sec-Fetch-Site decides if it is present (HTTPS and localhost). Otherwise Origin must
name this host. A request with neither header does not come from a browser and is allowed.
"""

from __future__ import annotations

from flask import Flask, abort, request

__all__ = ["foreign", "init_app"]

SAFE = ("GET", "HEAD", "OPTIONS")
PORTS = {"http": ":80", "https": ":443"}
"""Default ports. Browsers omit them in Origin, but a proxy may add them to Host."""


def foreign(method: str, host: str, site: str | None, origin: str | None) -> bool:
    """Return whether a state-changing request comes from another site's page.

    `host`, `site` and `origin` are the headers Host, Sec-Fetch-Site and Origin.
    """
    if method in SAFE:
        return False
    if site is not None:
        return site not in ("same-origin", "none")
    if origin is None:
        return False
    # Ignore the scheme, which is unknown behind a proxy that terminates TLS. The origin "null" names no host.
    scheme, _, name = origin.partition("://")
    return not name or name != host.lower().removesuffix(PORTS.get(scheme, ""))


def _check() -> None:
    headers = request.headers
    # Not request.host, which is empty for names that browsers accept and RFC 3986 does not, such as my_nas.
    host = headers.get("Host", "")
    if foreign(request.method, host, headers.get("Sec-Fetch-Site"), headers.get("Origin")):
        abort(403, "This request came from another site and was refused.")


def init_app(app: Flask) -> None:
    """Refuse cross-site requests before they reach a view."""
    app.before_request(_check)
