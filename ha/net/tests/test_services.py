"""Pod addresses from the Kubernetes API, the fallback to DNS, and the warning about a missing Service."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import pytest

from ha.base.tests.test_settings import parse
from ha.net.hosts_file import GONE, LookupResult
from ha.net.kubernetes import ApiError
from ha.net.pod_addresses import PodAddresses
from ha.net.services import missing_services, pool_addresses, running_pool_addresses

ENDPOINTS = {"subsets": [{"addresses": [{"ip": "10.0.0.2"}, {"ip": "10.0.0.3"}]}]}
CACHED = ["10.0.0.1", "10.0.0.2"]
Get = Callable[[str], dict[str, Any]]


def forbidden(path: str) -> dict[str, Any]:
    raise ApiError(path, answered=True, status=403)


@pytest.fixture
def use(monkeypatch: pytest.MonkeyPatch) -> Callable[[Get], None]:
    monkeypatch.setattr("ha.net.services.API_S", 60)
    monkeypatch.setattr("ha.net.services.addresses", lambda host, port: CACHED)
    return lambda get: monkeypatch.setattr("ha.net.services.PODS", PodAddresses(get))


@pytest.mark.parametrize(
    ("pod", "address"),
    [
        ({}, ""),
        ({"status": {"phase": "Pending"}}, ""),
        ({"status": {"phase": "Pending", "podIP": "10.0.0.1"}}, "10.0.0.1"),
        ({"status": {"phase": "Failed", "podIP": "10.0.0.1"}}, ""),
    ],
)
def test_the_address_of_a_pod(pod: dict[str, Any], address: str) -> None:
    assert PodAddresses(lambda path: pod).of_pod("postgres-0", 60) == address


def test_a_slow_api_gets_one_request_whose_answer_serves_the_next_caller(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("ha.net.pod_addresses.FRESH_S", 60)
    release, requests = threading.Event(), []

    def get(path: str) -> dict[str, Any]:
        requests.append(path)
        release.wait(60)
        return {"status": {"podIP": "10.0.0.1"}}

    pods = PodAddresses(get)
    assert [pods.of_pod("postgres-0", 0.01) for _ in range(3)] == [None] * 3
    release.set()
    assert (pods.of_pod("postgres-0", 60), len(requests)) == ("10.0.0.1", 1)


def test_running_pooler_pods_include_the_unready_but_not_the_terminating(use: Callable[[Get], None]) -> None:
    running = {"subsets": [{"notReadyAddresses": [{"ip": "10.0.0.2"}]}]}
    use({"endpoints/pgpool": running, "endpoints/pgpool-peers": ENDPOINTS}.__getitem__)
    assert running_pool_addresses(parse()) == ["10.0.0.2"]


def test_the_pooler_pods_come_from_the_api_else_from_dns(use: Callable[[Get], None]) -> None:
    use({"endpoints/pgpool-peers": ENDPOINTS}.__getitem__)
    assert pool_addresses(parse()) == ["10.0.0.2", "10.0.0.3"]
    use(forbidden)
    assert pool_addresses(parse()) == CACHED


@pytest.mark.parametrize(
    ("get", "found", "warns"),
    [
        (lambda path: {}, GONE, True),
        (forbidden, GONE, True),
        (forbidden, LookupResult("10.0.0.1"), False),
        (forbidden, LookupResult(failed=True), False),
        (lambda path: ENDPOINTS, GONE, False),
    ],
)
def test_a_missing_service_is_named(
    use: Callable[[Get], None], monkeypatch: pytest.MonkeyPatch, get: Get, found: LookupResult, warns: bool
) -> None:
    use(get)
    monkeypatch.setattr("ha.net.services.lookup", lambda host, patience_s: found)
    assert ["Service postgres " in one for one in missing_services(parse().members)] == [True] * warns
