"""The agents' answers for the tests of /cluster, and servers on loopback that send them."""

import json
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from flask import Flask
from sqlalchemy import make_url

from app import create_app
from app.settings import Agent, Settings
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch

NAMES = ("postgres-0", "postgres-1", "postgres-2")
POSSIBLE = (*NAMES, "postgres-3", "postgres-4", "postgres-reader-0")
TOOK = {"stood": 0.25, "won": 0.05, "promoted": 0.5, "led": 0.1, "confirmed": 0.1, "total": 1.0}


def instance(name: str, role: Any = "standby", source: str | None = None, **more: Any) -> dict[str, Any]:
    """Return the /status of an instance that streams from `source`."""
    following = Epoch(4) if role == "standby" else None
    status = NodeStatus(
        name, role, timeline=1, following=following, streaming=bool(source), receiving_from=source, **more
    )
    of_agent = {"wanted": {"members": 3, "readers": 0}, "state": "following", "started_with": 3}
    return json.loads(json.dumps(status.to_json() | of_agent))


def primary(name: str, *standbys: str, epoch: int = 4, lag: int = 2048) -> dict[str, Any]:
    replicas = tuple(Replica(standby, "streaming", "quorum", lag) for standby in standbys)
    return instance(
        name, "primary", primary_in_epoch=Epoch(epoch), confirming=len(standbys), replicas=replicas
    )


def pooler(suffix: str, primary: str | None, names: Sequence[str] = NAMES) -> dict[str, Any]:
    backends = [
        {"name": name, "status": "up", "role": "primary" if name == primary else "standby"} for name in names
    ]
    return {
        "name": f"pgpool-5c9d-{suffix}",
        "primary": primary,
        "backends": backends,
        "ready": True,
        "probe": "ok",
    }


def failover(epoch: int, **more: Any) -> dict[str, Any]:
    return {"epoch": epoch, "leader": "postgres-1", "at": 1.8e9 + epoch, "seconds": TOOK} | more


HEALTHY = {
    "postgres-0": primary("postgres-0", "postgres-1", "postgres-2"),
    "postgres-1": instance("postgres-1", source="postgres-0"),
    "postgres-2": instance("postgres-2", source="postgres-0"),
}
POOLERS = (pooler("aaaaa", "postgres-0"), pooler("bbbbb", "postgres-0"))


class FakeAgents:
    """Serves `statuses`, which a test may change. An agent without one answers 503, and one in `hung` holds back."""

    def __init__(self, folder: Path) -> None:
        self.statuses: dict[str, Any] = HEALTHY | {"pgpool0": POOLERS[0], "pgpool1": POOLERS[1]}
        self.failovers: list[Mapping[str, Any]] = []
        self.hung: set[str] = set()
        self.released = threading.Event()
        self.asked: Counter[str] = Counter()
        self.tokens: set[str] = set()
        self.servers: list[ThreadingHTTPServer] = []
        self.token = folder / "read-token"
        self.token.write_text("the-token\n")

    def _agent(self, name: str) -> Agent:
        agents = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                agents.asked[name + self.path] += 1
                agents.tokens.add(self.headers["Authorization"])
                if name in agents.hung:
                    agents.released.wait()
                status = agents.statuses.get(name)
                body = {"/status": status, "/failovers": {"failovers": agents.failovers}, "/serving": {}}[
                    self.path
                ]
                # The application may already have closed the connection.
                with suppress(ConnectionError):
                    self.send_response(200 if status else 503)
                    self.end_headers()
                    self.wfile.write(json.dumps(body).encode())

            def log_message(self, *_: Any) -> None:
                pass

        self.servers.append(server := ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        return Agent(name, "127.0.0.1", server.server_port)

    def application(self) -> Flask:
        """Return an application that polls these agents, and whose database refuses every connection."""
        settings = Settings(
            url=make_url("postgresql+psycopg2://todo@127.0.0.1:1/todo"),
            cluster_members=tuple(map(self._agent, POSSIBLE)),
            cluster_pools=(self._agent("pgpool0"), self._agent("pgpool1")),
            cluster_token_file=str(self.token),
        )
        return create_app(settings)

    def close(self) -> None:
        self.released.set()
        for server in self.servers:
            server.shutdown()
            server.server_close()
