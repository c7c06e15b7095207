"""A forwarder that stops interrupts no transaction."""

import os
import subprocess
import sys
import threading
import time

import pytest

from ha.move.tests.servers import WITHIN_S, refusal, until
from ha.move.tests.test_move_with_servers import LEDGER, ids
from ha.move.tests.test_relayed_sessions import application, is_open, log_in, offer_tls
from ha.pgpool.move_forwarder import FIRST_STATEMENT_S
from ha.pgpool.move_relay import Destination
from ha.pgpool.move_route import RelayProcess
from ha.tests.local_postgres import free_port, rows

pytestmark = pytest.mark.full


@pytest.fixture
def forwarder(move, tmp_path):
    """A forwarder whose relay leads to the source, and its port."""
    move.source.sql(LEDGER)
    relay_port, port = free_port(), free_port()
    relay = RelayProcess(relay_port)
    relay.lead_to(Destination("127.0.0.1", move.source.port, takes_forwarded=True))
    command = [sys.executable, "-m", "ha.pgpool.move_forwarder", str(port), "127.0.0.1", str(relay_port)]
    with subprocess.Popen(command, env={**os.environ, "TMPDIR": str(tmp_path)}) as process:
        try:
            until(lambda: is_open(port))
            yield process, port
        finally:
            process.kill()
            relay.stop()


def test_an_idle_session_is_closed_and_the_others_finish_their_transactions(move, forwarder):
    process, port = forwarder
    with log_in(port) as idle, log_in(port) as in_transaction, log_in(port) as in_statement:
        in_statement.autocommit = True
        rows(in_transaction, "INSERT INTO ledger DEFAULT VALUES")
        answers = []
        large = "SELECT repeat('x', 1 << 24) FROM pg_advisory_lock(1)"
        rows(in_transaction, "SELECT pg_advisory_xact_lock(1)")
        waiting = threading.Thread(target=lambda: answers.extend(rows(in_statement, large)))
        waiting.start()
        process.terminate()
        until(lambda: not is_open(port))
        sessions = "SELECT pid FROM pg_stat_activity WHERE usename = 'shop'"
        until(lambda: len(move.source.sql(sessions)) == 2)
        assert refusal(lambda: rows(idle, "INSERT INTO ledger DEFAULT VALUES"))
        rows(in_transaction, "INSERT INTO ledger DEFAULT VALUES")
        in_transaction.commit()
        waiting.join()
        assert process.wait(WITHIN_S) == 0
    assert (ids(move.source), len(answers[0][0])) == ({1, 2, 3}, 1 << 24)


def test_busy_clients_learn_the_outcome_of_every_transaction(move, forwarder):
    process, port = forwarder
    with application(port) as (acknowledged, _):
        until(lambda: len(acknowledged) > 20)
        process.terminate()
        assert process.wait(WITHIN_S) == 0
    assert ids(move.source) == {1, *acknowledged}
    assert move.source.sql("SELECT last_value FROM ledger_id_seq") == [(len(acknowledged) + 1,)]


def test_an_encrypted_session_stays_until_one_side_closes_it(move, forwarder):
    process, port = forwarder
    offer_tls(move.source)
    with log_in(port, sslmode="require") as session:
        process.terminate()
        until(lambda: not is_open(port))
        time.sleep(2 * FIRST_STATEMENT_S)
        assert rows(session, "SELECT 1") == [(1,)]
    assert process.wait(WITHIN_S) == 0
