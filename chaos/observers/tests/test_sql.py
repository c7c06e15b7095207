import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from ha.tests.local_postgres import free_port
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.events import Sample
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers.sql import Line, QueryFailed, node_samples, query_pool_view, view_of
from kube_flask.chaos.target import Observer


@contextmanager
def observing(observer: Observer, path: Path) -> Iterator[None]:
    stop = threading.Event()
    with History(path) as history:
        thread = threading.Thread(target=observer.observe, args=(history, stop))
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def seen(path: Path, member: str) -> list[Sample]:
    return [event for event in read(path) if isinstance(event, Sample) and event.member == member]


def sampled(
    members: Mapping[str, Endpoint], postgres: Postgres, path: Path, number: int = 5
) -> dict[str, list[Sample]]:
    """Return the samples of all instances, once the instance `here` has `number` of them."""
    with observing(node_samples(members, postgres.login, every_s=0.02), path):
        eventually(lambda: len(seen(path, "here")) >= number)
    return {member: seen(path, member) for member in members}


def test_a_primarys_sample_has_its_timeline_and_lsn(postgres: Postgres, tmp_path: Path) -> None:
    [(before,)] = postgres.query("SELECT pg_wal_lsn_diff(pg_current_wal_lsn(), '0/0')")
    samples = sampled({"here": postgres.endpoint}, postgres, tmp_path / "h")["here"]
    assert {(one.role, one.timeline, one.streaming, one.where) for one in samples} == {
        ("primary", 1, 0, "outside")
    }
    assert samples[-1].lsn >= samples[0].lsn >= int(str(before))


@pytest.mark.parametrize(("setting", "epoch"), [("7", 7), ("-1", None)])
def test_the_epoch_comes_from_the_servers_setting(
    postgres: Postgres, tmp_path: Path, setting: str, epoch: int | None
) -> None:
    postgres.query(f"ALTER ROLE todo SET kube_flask.epoch = '{setting}'")
    try:
        samples = sampled({"here": postgres.endpoint}, postgres, tmp_path / "h")["here"]
    finally:
        postgres.query("ALTER ROLE todo RESET kube_flask.epoch")
    assert {one.epoch for one in samples} == {epoch}


def test_one_connection_serves_all_samples(postgres: Postgres, tmp_path: Path) -> None:
    [(before,)] = postgres.query("SELECT sessions FROM pg_stat_database WHERE datname = 'postgres'")
    samples = sampled({"here": postgres.endpoint}, postgres, tmp_path / "h", 30)["here"]
    [(after,)] = postgres.query("SELECT sessions FROM pg_stat_database WHERE datname = 'postgres'")
    assert int(str(after)) - int(str(before)) < len(samples) / 2


def test_an_unresponsive_instance_is_reported_and_delays_no_other(postgres, silent, tmp_path):
    members = {"here": postgres.endpoint, "silent": Endpoint("127.0.0.1", silent)}
    with observing(node_samples(members, postgres.login, every_s=0.02), tmp_path / "h"):
        eventually(lambda: len(seen(tmp_path / "h", "silent")) >= 2)
    first, second = seen(tmp_path / "h", "silent")[:2]
    assert (first.role, first.error) == ("silent", "no answer in 1 s")
    assert second.at - first.at >= 1  # the next query starts only after the timeout
    assert len(seen(tmp_path / "h", "here")) > 20


def test_a_refused_connection_is_sampled_as_silent_with_the_error(postgres: Postgres, tmp_path: Path) -> None:
    members = {"here": postgres.endpoint, "gone": Endpoint("127.0.0.1", free_port())}
    found = sampled(members, postgres, tmp_path / "h")["gone"]
    assert {one.role for one in found} == {"silent"}
    assert "refused" in found[0].error


def test_a_broken_connection_is_replaced(postgres: Postgres, tmp_path: Path) -> None:
    observer = node_samples({"here": postgres.endpoint}, postgres.as_user("reader"), every_s=0.02)
    path = tmp_path / "h"
    with observing(observer, path):
        eventually(lambda: bool(seen(path, "here")))
        postgres.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'")
        eventually(lambda: any(one.role == "silent" for one in seen(path, "here")))
        eventually(lambda: seen(path, "here")[-1].role == "primary")


def test_the_observer_stops_promptly(postgres: Postgres, tmp_path: Path) -> None:
    with observing(node_samples({"here": postgres.endpoint}, postgres.login), tmp_path / "h"):
        began = time.monotonic()
    assert time.monotonic() - began == pytest.approx(0, abs=1.0)


HOST = "{}.postgres.kube-flask.svc.cluster.local"
ROWS = [
    ("0", HOST.format("postgres-0"), "5432", "down", "standby", "..."),
    ("1", HOST.format("postgres-1"), "5432", "up", "primary", "..."),
]


def line(port: int) -> Line:
    return Line(Endpoint("127.0.0.1", port), Login("monitor", "", "postgres", "test"), within_s=0.2)


def test_a_pool_view_uses_instance_names() -> None:
    view = view_of("pgpool-a", 7.0, ROWS)
    assert (view.pod, view.at, view.error) == ("pgpool-a", 7.0, "")
    assert view.status == {"postgres-0": "down", "postgres-1": "up"}
    assert view.primary == "postgres-1"


def test_a_query_to_a_hung_pooler_times_out(silent: int) -> None:
    assert query_pool_view("pgpool-a", line(silent)).error == "no answer in 0.2 s"


def test_an_unreachable_pooler_gives_a_view_with_an_error() -> None:
    view = query_pool_view("pgpool-a", line(1))
    assert "refused" in view.error
    assert (view.status, view.primary) == ({}, None)


def test_a_slow_query_keeps_its_session_and_its_late_rows_are_discarded(postgres):
    with Line(postgres.endpoint, postgres.login) as conn:
        before = conn.query("SELECT pg_backend_pid()")
        with pytest.raises(QueryFailed):
            conn.query("SELECT pg_sleep(1.1)")
        assert conn.query("SELECT pg_backend_pid()") == before


def test_a_connection_that_stays_silent_is_reopened(monkeypatch):
    monkeypatch.setattr("kube_flask.chaos.observers.sql.ABANDON_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as server, line(server.getsockname()[1]) as conn:
        callers = []
        for _ in range(2):
            with pytest.raises(QueryFailed):
                conn.query("SELECT 1")
            callers.append(server.accept()[0])
        for caller in callers:
            caller.close()
    assert len(callers) == 2
