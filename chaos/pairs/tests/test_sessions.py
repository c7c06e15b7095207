"""The sessions' conditions on a real server."""

import threading

import pytest

from chaos.conftest import Postgres
from kube_flask.chaos.clients.postgres import open_connection
from kube_flask.chaos.pairs.conditions import IN_STATE, hold
from kube_flask.chaos.pairs.plan import OF_SESSION
from kube_flask.chaos.target import wait_until

SHOWN = {"idle": {"idle"}, "aborted": {"aborted"}, "copy": {"copy"}, "lock": {"idle", "lock"}}


@pytest.mark.parametrize("condition", OF_SESSION)
def test_the_server_shows_a_session_in_its_own_condition(postgres: Postgres, condition: str) -> None:
    postgres.query("CREATE TABLE IF NOT EXISTS held (line text)")
    conn, stop = open_connection([postgres.endpoint], postgres.login), threading.Event()
    pid = conn.info.backend_pid

    def shown() -> set[str]:
        question = "SELECT pid FROM pg_stat_activity WHERE pid = %s AND "
        return {name for name, state in IN_STATE.items() if postgres.query(question + state, pid)}

    assert shown() == set()
    holder = threading.Thread(target=hold, args=(conn, condition, "held", stop))
    holder.start()
    try:
        assert wait_until(lambda: shown() == SHOWN[condition], 20, every_s=0.01)
    finally:
        stop.set()
        holder.join()
    assert conn.closed
