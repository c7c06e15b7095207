"""A Flask todo list on PostgreSQL: the example application that keeps serving through a failover."""

from __future__ import annotations

import sys

from flask import Flask, Response, request

from app import api, cluster, db, errors, health, metrics, origin, pages, reads, retry, seen
from app.settings import Settings, SettingsError

__all__ = ["create_app"]

MAX_BODY = 256 * 1024
"""Largest request body in bytes: the longest text with every character an escaped surrogate pair, plus a margin."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; img-src 'self'; script-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    # With "no-referrer" browsers send `Origin: null`, and the check in origin.py would refuse our own forms.
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}


def create_app(settings: Settings | None = None) -> Flask:
    """Create the application. Without `settings`, read them from the environment and exit if one is invalid."""
    try:
        settings = settings or Settings.from_env()
        engine = db.make_engine(settings)
    except SettingsError as error:
        sys.exit(f"app: {error}")
    app = Flask(__name__)
    app.config.update(MAX_CONTENT_LENGTH=MAX_BODY, MAX_FORM_MEMORY_SIZE=MAX_BODY)
    # A cached stylesheet keeps a page styled while the pod that served it terminates.
    app.config["SEND_FILE_MAX_AGE_DEFAULT"] = 60
    app.json.sort_keys = False  # type: ignore[attr-defined]
    if engine.dialect.name == "sqlite":
        # Migrate SQLite here, so that trying the application out needs no separate `migrate` command. On PostgreSQL a
        # Job migrates once for all replicas, which then start without importing Alembic.
        from app.migrate import upgrade

        upgrade(engine)
    app.before_request(_require_whole_body)
    db.init_app(app, engine)
    retry.init_app(app, settings.deadline_s, settings.writers, settings.waiting, settings.key_retention)
    reads.init_app(app, db.make_reader(settings), stale=settings.stale_reads == 1)
    seen.init_app(app)
    errors.init_app(app)
    origin.init_app(app)
    app.after_request(_headers)
    for blueprint in (pages.bp, api.bp, health.bp):
        app.register_blueprint(blueprint)
    cluster.init_app(app, settings)
    metrics.init_app(app, settings.metrics_port)
    return app


def _require_whole_body() -> None:
    """Refuse a body that is shorter than its Content-Length, which would otherwise be stored truncated."""
    if request.content_length is not None:
        # gunicorn sets this flag for every request, and Werkzeug then skips its length check.
        request.environ.pop("wsgi.input_terminated", None)


def _headers(response: Response) -> Response:
    response.headers.update(HEADERS)
    if response.location and response.location.startswith(("http://", "https://")):
        # Werkzeug's own redirects (for `//`) are absolute. Behind a proxy their scheme and host may be wrong.
        response.location = "/" + response.location.split("/", 3)[3].lstrip("/")
    if request.endpoint != "static":
        response.headers["Cache-Control"] = "no-store"
    return response
