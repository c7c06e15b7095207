"""A chaos experiment passes as on macOS with Docker Desktop: without the nodes' addresses and without /proc.

The clients keep their real-time priority, because a small test machine would otherwise start them too late.
"""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.conftest import Recorded
from e2e.support.http_writers import with_http_writers
from e2e.support.platform import primary, wait_healthy
from kube_flask.base.settings import Settings
from kube_flask.chaos.events import Machine
from kube_flask.chaos.history import stream
from kube_flask.chaos.observers import recorder, watch
from kube_flask.chaos.run import inject_under_load
from kube_flask.chaos.targets import kind_entry
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.chaos, pytest.mark.only_on("kind")]


@pytest.fixture
def desktop(target: KindTarget, tmp_path: Path) -> Iterator[KindTarget]:
    """Enter the target again while the node's address seems unreachable. No route or firewall rule is changed."""
    target.__exit__(None, None, None)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(kind_entry, "answers", lambda address, port: False)
            patch.setattr(watch, "STAT", tmp_path / "missing")
            patch.setattr(recorder, "BOOT", tmp_path / "missing")
            patch.delattr(time, "CLOCK_BOOTTIME", raising=False)
            with target:
                wait_healthy(target)
                yield target
    finally:
        target.__enter__()


def test_the_primary_pod_is_lost_while_clients_use_the_published_ports(
    desktop: KindTarget, settings: Settings, recorded: Recorded
) -> None:
    clients, old = desktop.access.clients, primary(desktop)
    endpoints = [*clients.direct, *clients.pgpool, *desktop.access.pooled()]
    assert {endpoint.host for endpoint in endpoints} == {"127.0.0.1"}
    todo = clients.addresses.todo
    assert f"http://{todo.host}:{todo.port}" == settings.url

    experiment = with_http_writers("pod-lost")
    with recorded(experiment) as live:
        live.hold(experiment.steady_s)
        inject_under_load(live, experiment)

    assert primary(desktop).timeline > old.timeline
    assert any(isinstance(event, Machine) for event in stream(live.path))
