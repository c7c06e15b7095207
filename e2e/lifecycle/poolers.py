"""A stand-in for the pooler agents, without which no status would be healthy. It agrees with the caller's instances."""

from __future__ import annotations

import json
import ssl
import tempfile
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from e2e.lifecycle.bucket import ROOT
from e2e.lifecycle.certificates import CA, server_context
from e2e.lifecycle.installation import AGENT_PORT, agent_status, neighbours
from e2e.lifecycle.namespaces import GATEWAY


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        instances = {name: agent_status(at) for name, at in neighbours(self.client_address[0]).items()}
        roles = {name: status.get("role") for name, status in instances.items()}
        status = {
            "name": "pgpool-0",
            "primary": next((name for name, role in roles.items() if role == "primary"), None),
            "backends": [{"name": name, "status": "up", "role": role} for name, role in roles.items()],
        }
        # No check of a new login has a result, and so none has failed.
        body = json.dumps({} if self.path == "/serving" else status).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


@cache
def _context(name: str) -> ssl.SSLContext:
    with tempfile.TemporaryDirectory(dir=ROOT) as folder:
        return server_context(Path(folder), name, CA)


def server() -> ThreadingHTTPServer:
    """Return the listening server. It presents a certificate for the name that each installation asks for."""
    listening, context = ThreadingHTTPServer((GATEWAY, AGENT_PORT), _Handler), _context("pgpool")
    context.sni_callback = lambda connection, name, _: setattr(connection, "context", _context(name))
    listening.socket = context.wrap_socket(listening.socket, server_side=True, do_handshake_on_connect=False)
    return listening
