"""Serve the application on loopback, and open it in Chromium."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from playwright.sync_api import Browser, Page
from werkzeug.serving import make_server

from e2e.support.browser import PHONE, WAIT_MS


@contextmanager
def opened(browser: Browser, app: Any, **options: Any) -> Iterator[Page]:
    """Yield an empty tab of a phone's size, whose relative addresses lead to the WSGI application."""
    server = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        with browser.new_context(
            base_url=f"http://127.0.0.1:{server.port}", viewport=PHONE, **options
        ) as context:
            errors: list[object] = []
            context.on("weberror", lambda thrown: errors.append(thrown.error))
            context.set_default_timeout(WAIT_MS)
            yield context.new_page()
            assert errors == []
    finally:
        server.shutdown()
        server.server_close()
