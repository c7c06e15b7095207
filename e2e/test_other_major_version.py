"""An agent waits beside data of another major version, instead of replacing that data with a clone."""

import pytest

from chaos.deadlines import DEADLINES
from e2e.support.platform import primary, status, wait_healthy
from e2e.support.waiting import eventually

VERSION = "/var/lib/postgresql/pgdata/PG_VERSION"

pytestmark = pytest.mark.full


def test_the_agent_reports_the_version_and_keeps_the_data(target, kubectl):
    serving = primary(target).name
    standby = min(name for name in target.facts().members if name != serving)

    def shell(command):
        return kubectl("exec", standby, "--container=postgres", "--", "sh", "-c", command).strip()

    major, inode = shell(f"cat {VERSION}"), shell(f"stat -c %i {VERSION}")
    shell(f"echo 99 > {VERSION}")
    try:
        kubectl("delete", "pod", standby)
        eventually(
            lambda: str(status(kubectl, serving)),
            lambda shown: "the data is from PostgreSQL 99" in shown,
            within=DEADLINES.service,
        )
        assert shell(f"cat {VERSION}") == "99"
    finally:
        shell(f"echo {major} > {VERSION}")
    wait_healthy(target)
    assert shell(f"stat -c %i {VERSION}") == inode
