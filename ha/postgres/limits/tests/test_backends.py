"""Which processes the agent may limit and terminate, and how a termination is reported."""

import re
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from ha.base.terminations import Reason, termination_families
from ha.postgres.limits.backends import is_own_process, terminate
from ha.tests.local_postgres import local_postgres

PAGE = Path(__file__).parents[4] / "docs/reference/interventions.md"


@pytest.mark.parametrize(
    ("title", "is_own"),
    [
        ("startup recovering 000000010000000000000005", True),
        ("checkpointer ", True),
        ("walreceiver streaming 0/3000060", True),
        ("walsender repmgr 10.0.0.1(4711) streaming 0/3000060", True),
        ("walsender cdc shop 10.0.0.1(4711) START_REPLICATION", True),
        ("autovacuum worker shop", True),
        ("logical replication apply worker for subscription 16400 ", True),
        ("logical replication parallel apply worker for subscription 16400 ", True),
        ("slotsync worker ", True),
        ("io worker 0", True),
        ("startup shop 10.0.0.1(4711) SELECT", False),
        ("autovacuum worker fd00::1(4711) SELECT", False),
        ("shop walsender x 10.0.0.1(4711) SELECT", False),
        ("postgres postgres [local] SELECT", False),
        ("parallel worker for PID 7", False),
        ("pg_cron worker ", False),
    ],
)
def test_postgresqls_own_processes_are_recognized(title, is_own):
    assert is_own_process(f"postgres: postgres-0: {title}") == is_own


def counted():
    [family] = termination_families()
    return {sample.labels["reason"]: sample.value for sample in family.samples}


def test_a_termination_is_counted_and_logged(new_database, caplog):
    with local_postgres(new_database) as postgres, closing(postgres.connect()) as session:
        pid, before = session.info.backend_pid, counted()
        assert terminate(pid, Reason.DEAD_CLIENT, "its client is unreachable")
        with pytest.raises(psycopg2.OperationalError):
            session.cursor().execute("SELECT pg_sleep(10)")
    assert counted() == before | {"dead_client": before["dead_client"] + 1}
    assert re.fullmatch(
        rf"terminating pid {pid} .* \(reason=dead_client\): its client is unreachable", caplog.messages[0]
    )


def test_the_manual_lists_every_reason():
    assert re.findall(r"^\| `([a-z_]+)` \|", PAGE.read_text(), re.MULTILINE) == list(counted())
