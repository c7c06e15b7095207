"""Sessions through a real forwarder and relay, and the switch that the settings declare.

The target server stands in for pgpool.
"""

import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import closing, contextmanager
from dataclasses import replace
from tempfile import TemporaryDirectory

import psycopg2
import pytest

from ha.move.tests.servers import PASSWORDS, USER, refusal, until
from ha.move.tests.test_move_with_servers import LEDGER, at_step, ids
from ha.pgpool.move_forwarder import CHECK_S, PATIENCE_S
from ha.pgpool.move_relay import WAIT_S, Destination
from ha.pgpool.move_route import RelayProcess, destination
from ha.tests.local_postgres import free_port, rows

pytestmark = pytest.mark.full


def is_open(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def log_in(port, **more):
    login = {"user": "shop", "password": PASSWORDS["shop"], "dbname": "shop", "connect_timeout": 90}
    return closing(psycopg2.connect(host="127.0.0.1", port=port, **login | more))


@pytest.fixture
def relay():
    port = free_port()
    process = RelayProcess(port)
    process.lead_to(Destination())
    until(lambda: is_open(port))
    yield process, port
    process.stop()


@pytest.fixture
def old_service(move, relay, monkeypatch):
    """The port of a forwarder whose relay follows the mover's route."""
    (process, relay_port), port, update = relay, free_port(), move.poolers.update

    def follow(addresses):
        route = move.mover.route() or move.mover.outcome()
        process.lead_to(
            destination(route, move.target.port, "prefer", hold=bool(route and route.get("hold")))
        )
        return update(addresses)

    monkeypatch.setattr(move.poolers, "update", follow)
    move.source.sql(LEDGER)
    # The forwarder locks TMPDIR, which is its own in a pod.
    command = [sys.executable, "-m", "ha.pgpool.move_forwarder", str(port), "127.0.0.1", str(relay_port)]
    with (
        TemporaryDirectory() as own,
        subprocess.Popen(command, env={**os.environ, "TMPDIR": own}) as forwarder,
    ):
        yield port
        forwarder.terminate()


@contextmanager
def application(port):
    """Write in transactions, and log in again after an error. Yield the acknowledged ids and the errors."""
    acknowledged, errors, stop = [], [], threading.Event()

    def session():
        with log_in(port, options="-c statement_timeout=9s") as one:
            while not stop.is_set():
                [(new,)] = rows(one, "INSERT INTO ledger (note) VALUES ('w') RETURNING id")
                one.commit()
                acknowledged.append(new)
                time.sleep(0.01)

    def run():
        while not stop.is_set():
            errors.extend(filter(None, [refusal(session)]))

    threads = [threading.Thread(target=run) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        yield acknowledged, errors
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def declare_switch(move):
    move.declared = replace(move.declared, switches=True)


def test_a_declared_switch_closes_each_session_once_and_refuses_no_login(move, old_service):
    move.until_ready()
    move.poolers.update([])
    until(lambda: is_open(old_service))
    with application(old_service) as (acknowledged, errors):
        until(lambda: len(acknowledged) > 20)
        assert move.tick()["phase"] == "following"
        declare_switch(move)
        assert move.run_until(lambda status: status["finished"])["equal"]
        known = len(acknowledged)
        until(lambda: len(acknowledged) > known + 20)
    assert len(errors) == 3
    assert not [one for one in errors if "connection to server at" in one]
    assert len(set(acknowledged)) == len(acknowledged)
    assert ids(move.source) < ids(move.target) >= set(acknowledged)


def test_logins_wait_through_a_pause_that_outlasts_every_usual_limit(move, old_service, monkeypatch):
    def wait():
        assert "timeout expired" in refusal(lambda: log_in(old_service, connect_timeout=2, user="gone"))
        time.sleep(max(WAIT_S, PATIENCE_S + 2 * CHECK_S))
        assert is_open(old_service)

    move.config["pause"] = True
    move.until_ready()
    move.poolers.update([])
    until(lambda: is_open(old_service))
    at_step(move, monkeypatch, "loaded", wait)
    with application(old_service) as (acknowledged, errors):
        until(lambda: len(acknowledged) > 20)
        assert move.switch()["equal"]
        known = len(acknowledged)
        until(lambda: len(acknowledged) > known + 20)
    assert len(errors) == 3
    assert not [one for one in errors if "connection to server at" in one]
    assert ids(move.source) < ids(move.target) >= set(acknowledged)
    assert '"gone"' not in move.target.log


def test_the_forwarder_stays_unready_while_the_relay_leads_to_an_empty_target(move, relay, old_service):
    relay[0].lead_to(destination({}, move.target.port, "prefer", hold=False))
    move.tick()
    with log_in(relay[1]) as session:
        assert rows(session, "SELECT inet_server_port()") == [(move.target.port,)]
    time.sleep(3)
    assert not is_open(old_service)
    move.until_ready()
    move.poolers.update([])
    until(lambda: is_open(old_service))


def test_a_declared_switch_waits_for_clients_that_it_would_lock_out_or_miss(move, monkeypatch):
    move.source.sql(LEDGER)
    move.until_ready()
    declare_switch(move)
    monkeypatch.setattr(move.poolers, "addresses", lambda: ["192.0.2.1"])
    with closing(move.source.log_in()):
        assert move.tick()["direct_clients"] == ["shop from 127.0.0.1"]
    with closing(move.source.connect()):
        status = move.run_until(lambda status: status["blockers"])
        assert "postgres from a local socket" in status["blockers"][0]
        assert (status["phase"], move.context.memory.hold_count) == ("following", 0)
    assert move.run_until(lambda status: status["finished"])["blockers"] == []


def test_a_declared_switch_that_made_clients_wait_in_vain_is_not_repeated_at_once(move, monkeypatch):
    def fail():
        raise OSError("planned")

    move.source.sql(LEDGER)
    move.until_ready()
    declare_switch(move)
    at_step(move, monkeypatch, "source closed", fail)
    for _ in range(3):
        assert "planned" in move.tick()["blockers"][0]
    assert (move.source.is_open, move.context.memory.hold_count) == (True, 1)


def test_an_open_transaction_may_finish_before_its_session_is_closed(move, monkeypatch):
    move.source.sql(LEDGER)
    move.until_ready()
    with log_in(move.source.port) as session:
        rows(session, "INSERT INTO ledger (note) VALUES ('open')")
        at_step(move, monkeypatch, "source closed", threading.Timer(0.2, session.commit).start)
        assert move.switch()["equal"]
    assert ids(move.target) == {1, 2}


def test_the_relay_renames_cancels_and_keeps_plain_text_from_a_source_that_needs_tls(move, relay):
    process, port = relay
    source = Destination("127.0.0.1", move.source.port, {"new": "shop"})
    process.lead_to(source)
    with log_in(port, dbname="new") as session:
        assert rows(session, "SELECT current_database(), length(repeat('x', 1 << 22))") == [("shop", 1 << 22)]
        threading.Timer(0.3, session.cancel).start()
        assert "user request" in refusal(lambda: rows(session, "SELECT pg_sleep(30)"))
        session.rollback()
        process.lead_to(replace(source, port=move.target.port))
        until(lambda: refusal(lambda: rows(session, "SELECT 1")))
    process.stop()
    process.lead_to(replace(source, requires_tls=True))
    until(lambda: is_open(port))
    assert "connect with TLS" in refusal(lambda: log_in(port))


def test_reopening_the_source_closes_only_the_sessions_that_came_through_its_service(
    move, relay, old_service
):
    process, port = relay
    move.until_ready()
    move.switch()
    until(lambda: is_open(old_service))
    with log_in(old_service) as forwarded, log_in(port) as direct:
        # A new primary that has not reached the source yet reports neither a switch nor a reopening.
        process.lead_to(destination({}, move.target.port, "prefer", hold=False))
        time.sleep(0.3)
        assert ids_in(forwarded) == [(1,)]
        move.source.sql("ALTER ROLE shop LOGIN; ALTER DATABASE shop RESET ALL", "postgres")
        assert move.tick()["source_reopened"]
        move.poolers.update([])
        time.sleep(0.3)
        assert refusal(lambda: ids_in(forwarded))
        assert ids_in(direct) == [(1,)]


def ids_in(session):
    return rows(session, "SELECT id FROM ledger")


def offer_tls(side):
    """Give a server a self-signed certificate for 127.0.0.1, and return its file."""
    key, certificate = (side.folder / "data" / name for name in ("server.key", "server.crt"))
    subject = "-subj", "/CN=127.0.0.1", "-newkey", "rsa:2048", "-nodes"
    command = "openssl", "req", "-x509", *subject, "-keyout", key, "-out", certificate
    subprocess.run(command, user=USER, check=True, capture_output=True, cwd="/")
    side.sql("ALTER SYSTEM SET ssl = on", "postgres")
    side.sql("SELECT pg_reload_conf()", "postgres")
    until(lambda: side.sql("SHOW ssl", "postgres") == [("on",)])
    return certificate


def test_tls_ends_at_the_server_that_has_the_data(move, old_service):
    def assert_verified(certificate):
        strict = {"sslmode": "verify-full", "sslrootcert": certificate, "channel_binding": "require"}
        with log_in(old_service, **strict) as session:
            assert ids_in(session) == [(1,)]

    theirs, ours = offer_tls(move.source), offer_tls(move.target)
    move.config["sslmode"] = "require"
    move.until_ready()
    move.poolers.update([])
    until(lambda: is_open(old_service))
    assert_verified(theirs)
    assert move.switch()["equal"]
    assert_verified(ours)
    assert "certificate verify failed" in refusal(lambda: assert_verified(theirs))
