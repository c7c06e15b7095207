"""Addresses are checked against real agents' HTTP servers on loopback, and kept while the right one answers."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import dns.resolver
import pytest

from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import parse
from ha.net.hosts_file import ABSENT, GONE, Hosts, LookupResult, Names, merge_lookup
from ha.net.http import Answer, Route
from ha.net.identity import IdentityCheck, Reply, identity_route
from ha.net.kubernetes import ApiError
from ha.net.pod_addresses import PodAddresses
from ha.net.promotion_feed import PromotionFeed
from ha.tests.local_http import serve_tls
from ha.tests.waiting import until

pytestmark = pytest.mark.usefixtures("trusted_agents")
OLD, NEW = "127.0.59.1", "127.0.59.2"
ZERO = parse().members[0]


class Agents(ExitStack):
    """Starts HTTP servers at loopback addresses, all on one port."""

    def __init__(self) -> None:
        super().__init__()
        # Bind without listening, to reserve the port number.
        reserved = self.enter_context(socket.socket())
        reserved.bind(("127.0.0.1", 0))
        self.settings = replace(
            parse(), agent_port=reserved.getsockname()[1], secrets=Secrets(read_token="t")
        )
        self.connections: list[socket.socket] = []

    def start(
        self, address: str, settings: Settings, routes: list[Route] | None = None
    ) -> Callable[[], None]:
        """Start a server, and return a function that closes its sockets, as the exit of its process would."""
        others = [one.host for one in settings.peers]
        server = serve_tls(self.settings.agent_port, routes or [identity_route(settings)], address, others)
        accepted: list[socket.socket] = []

        def verify(request: Any, _: Any) -> bool:
            # TLS takes over the request's descriptor.
            accepted.append(self.enter_context(request.dup()))
            self.connections.append(request)
            return True

        def kill() -> None:
            for one in (server.socket, *accepted):
                with suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)
            server.shutdown()
            server.server_close()

        server.verify_request = verify  # type: ignore[method-assign,assignment]
        self.callback(kill)
        return kill

    def instance(self, address: str, name: str = ZERO.name) -> Callable[[], None]:
        return self.start(address, replace(self.settings, me=name))

    def reply(self, address: str) -> Reply:
        with closing(IdentityCheck(self.settings, ZERO)) as identity:
            return identity.check(address)


@pytest.fixture
def agents() -> Iterator[Agents]:
    with Agents() as made:
        yield made


def test_only_the_right_instance_of_this_platform_counts(agents: Agents) -> None:
    assert agents.reply(OLD) is Reply.NONE
    agents.instance(OLD)
    agents.instance(NEW, "postgres-2")
    members = tuple(Member(one.host.replace("kube-flask", "staging")) for one in agents.settings.members)
    agents.start("127.0.59.3", replace(agents.settings, me=ZERO.name, members=members))
    assert [agents.reply(one) for one in (OLD, NEW, "127.0.59.3")] == [Reply.RIGHT, Reply.OTHER, Reply.OTHER]


def test_a_server_without_the_route_gets_no_token(agents: Agents) -> None:
    tokens = []
    status = Route("GET", "/status", lambda _: Answer(200, {"name": ZERO.name}), tokens.append)
    agents.start(OLD, replace(agents.settings, me=ZERO.name), [status])
    assert (agents.reply(OLD), tokens) == (Reply.NONE, [])


def test_a_link_replaces_repeated_checks_and_reports_promotions(
    agents: Agents, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ha.net.identity.REPEAT_S", 0.005)
    feed, checks, promotions = PromotionFeed(), [], []
    routes = [
        Route("GET", "/identity", lambda body: checks.append(body) or Answer(200, {"host": ZERO.host})),
        Route("GET", "/promotions", lambda _: Answer(200, {}), "t", feed.subscribed),
    ]
    kill = agents.start(OLD, replace(agents.settings, me=ZERO.name), routes)
    with closing(IdentityCheck(agents.settings, ZERO, lambda: promotions.append(True))) as identity:
        assert [(identity.check(OLD), identity.wait()) for _ in range(3)] == [(Reply.RIGHT, True)] * 3
        assert (len(checks), promotions) == (1, [])
        until(lambda: (feed.publish(7), identity.wait()) and promotions)
        kill()
        until(lambda: not identity.wait())
        assert identity.check(OLD) is Reply.NONE


def test_a_link_is_opened_once_the_token_is_accepted(agents: Agents, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ha.net.identity.REPEAT_S", 0.005)
    feed, promotions, settings = PromotionFeed(), [], replace(agents.settings, me=ZERO.name)
    route = Route("GET", "/promotions", lambda _: Answer(200, {}), "rotated", feed.subscribed)
    agents.start(OLD, settings, [identity_route(settings), route])
    with closing(IdentityCheck(settings, ZERO, lambda: promotions.append(True))) as identity:
        assert (identity.check(OLD), identity.wait()) == (Reply.RIGHT, True)
        settings.secrets.read_token = "rotated"
        assert identity.check(OLD) is Reply.RIGHT
        until(lambda: (feed.publish(7), identity.wait()) and promotions)


def test_the_token_is_not_sent_to_another_pod(agents: Agents) -> None:
    tokens = []
    routes = [
        Route("GET", "/identity", lambda _: Answer(200, {"host": "another"})),
        Route("GET", "/promotions", lambda _: Answer(200, {}), tokens.append),
    ]
    agents.start(OLD, replace(agents.settings, me=ZERO.name), routes)
    assert (agents.reply(OLD), tokens) == (Reply.OTHER, [])


def test_a_frozen_agent_is_reported_as_slow(agents: Agents, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ha.net.identity.ANSWER_S", 0.05)
    with socket.create_server((OLD, agents.settings.agent_port)):
        assert agents.reply(OLD) is Reply.SLOW


def test_an_unverified_address_is_not_taken_from_the_instance_that_answers_there() -> None:
    known = {"a": LookupResult(OLD, verified=True), "b": LookupResult()}
    assert merge_lookup(known, "b", LookupResult(OLD)) == {**known, "b": GONE}
    assert merge_lookup(known, "b", LookupResult(OLD, verified=True))["a"] == LookupResult()


class Cluster:
    """The address of postgres-0 according to DNS and to the API. Empty means none, and None makes the API hang."""

    def __init__(self, agents: Agents, hosts: Path) -> None:
        self.dns, self.queries = OLD, 0
        self.api: str | None = None
        self._ended, self._hosts = threading.Event(), hosts
        hosts.touch()
        pods = PodAddresses(self._get)
        self.names = Names(
            [ZERO], lambda: None, Hosts(hosts), self._resolve, settings=agents.settings, pods=pods
        )
        agents.callback(self._ended.set)
        agents.callback(self.names.stop)

    def _resolve(self, host: str, patience_s: float) -> str:
        self.queries += 1
        if not self.dns:
            raise dns.resolver.NXDOMAIN
        return self.dns

    def _get(self, path: str) -> dict[str, Any]:
        assert path == "pods/postgres-0"
        if self.api is None:
            self._ended.wait(60)
            raise ApiError("no answer")
        self.queries += 1
        return {"status": {"podIP": self.api}} if self.api else {}

    def wait_for(self, expected: LookupResult) -> None:
        until(lambda: replace(self.names.of(ZERO.name), began=None) == expected)
        assert Hosts(self._hosts).known[ZERO.host] == (expected.address or ABSENT)


@pytest.fixture
def cluster(agents: Agents, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr("ha.net.hosts_file.PERIOD_S", 0.01)
    monkeypatch.setattr("ha.net.hosts_file.API_S", 0.05)
    return Cluster(agents, tmp_path / "hosts")


def test_a_working_address_is_kept_without_lookups_or_new_connections(
    agents: Agents, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ha.net.identity.REPEAT_S", 0.005)
    requests: list[None] = []
    route = Route("GET", "/identity", lambda body: requests.append(body) or Answer(200, {"host": ZERO.host}))
    agents.start(OLD, replace(agents.settings, me=ZERO.name), [route])
    cluster.names.start()
    cluster.wait_for(LookupResult(OLD, verified=True))
    cluster.dns, before = "", (cluster.queries, len(agents.connections))
    until(lambda: len(requests) > 10)
    assert cluster.names.of(ZERO.name) == LookupResult(OLD, verified=True)
    assert (cluster.queries, len(agents.connections)) == before


def test_stopping_the_lookups_closes_their_connections(
    agents: Agents, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ha.net.identity.REPEAT_S", 0.005)
    opened, wrap = [], ssl.SSLContext.wrap_socket

    def recorded(*arguments, **options):
        secured = wrap(*arguments, **options)
        opened.extend([] if secured.server_side else [secured])
        return secured

    monkeypatch.setattr("ssl.SSLContext.wrap_socket", recorded)
    agents.instance(OLD)
    cluster.names.start()
    cluster.wait_for(LookupResult(OLD, verified=True))
    assert any(one.fileno() != -1 for one in opened)
    cluster.names.stop()
    until(lambda: all(one.fileno() == -1 for one in opened))


def test_a_replaced_pod_is_followed_while_dns_caches_its_old_address(
    agents: Agents, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Make the periodic check so rare that only the closed connection can reveal the agent's exit in time.
    monkeypatch.setattr("ha.net.identity.REPEAT_S", 60)
    kill, cluster.api = agents.instance(OLD), OLD
    cluster.names.start()
    cluster.wait_for(LookupResult(OLD, verified=True))
    cluster.api = ""
    kill()
    cluster.wait_for(GONE)
    cluster.api = NEW
    agents.instance(NEW)
    cluster.wait_for(LookupResult(NEW, verified=True))


def test_without_the_api_a_pod_is_given_up_and_found_again_despite_nxdomain(
    agents: Agents, cluster: Cluster
) -> None:
    kill = agents.instance(OLD)
    cluster.names.start()
    cluster.wait_for(LookupResult(OLD, verified=True))
    cluster.dns = ""
    kill()
    cluster.wait_for(GONE)
    agents.instance(OLD)
    cluster.wait_for(LookupResult(OLD, verified=True))


def test_a_cached_address_at_which_another_instance_answers_is_not_used(
    agents: Agents, cluster: Cluster
) -> None:
    agents.instance(OLD, "postgres-2")
    cluster.names.start()
    cluster.wait_for(GONE)
