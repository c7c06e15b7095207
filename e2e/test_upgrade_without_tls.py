"""An upgrade from the earlier release, which admits clients without TLS, locks none of them out."""

from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest

from e2e.support.command_line import kube_flask_deploy
from e2e.support.platform import log_in, primary, psql, wait_healthy
from e2e.support.release import AS_IN_PRODUCTION, COMMIT, manifests_with
from e2e.support.waiting import eventually
from e2e.support.writers import Writers, write
from e2e.test_tls import SQL_ROLE, all_endpoints
from e2e.test_upgrade import Platform, Versions, pgbouncers, platform, versions  # noqa: F401
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.only_on("kind")]


@pytest.mark.parametrize("versions", [COMMIT], ids=["latest"], indirect=True)
def test_deploy_stops_for_them_and_prefer_keeps_them_writing(platform, versions, pgbouncers, tmp_path: Path):  # noqa: F811
    target, kubectl = platform.target, platform.kubectl
    create_role = "CREATE ROLE {user} LOGIN PASSWORD '{password}' IN ROLE todo".format(**SQL_ROLE)
    psql(kubectl, primary(target).name, create_role)
    log_in_without_tls = partial(log_in, target, application_name="plain", sslmode="disable", **SQL_ROLE)

    with ExitStack() as sessions:
        for endpoint in all_endpoints(target):
            sessions.enter_context(closing(log_in_without_tls(endpoint))).cursor().execute("SELECT 1")
        stopped = kube_flask_deploy(platform.settings, tmp_path)
    text = " ".join((stopped.stdout + stopped.stderr).split())
    assert (stopped.returncode, "tls: {mode: prefer}" in text) == (1, True), text
    assert [way for way in ("at port 5432", "at port 6432", "directly") if way not in text] == [], text
    assert platform.runs(versions.release)

    def write_without_tls(endpoint, row):
        with closing(log_in_without_tls(endpoint)) as session:
            write(session, row)

    today = manifests_with(platform.settings, *AS_IN_PRODUCTION, "tls.mode=prefer")
    ports = {"5432": target.access.clients.pgpool[0], "6432": pgbouncers}
    with Writers(target) as writers:
        for port, endpoint in ports.items():
            writers.start(port, [partial(write_without_tls, endpoint)], 1.0, continue_on_error=True)
        eventually(writers.stored, bool, within=DEADLINES.service)
        for folder in (today, versions.release):
            platform.upgrade(folder)
            wait_healthy(target)
            for endpoint in ports.values():
                log_in_without_tls(endpoint).close()
        errors = [attempt.error for attempt in writers.failed()]
        assert [error for error in errors if "TLS is required" in error or "SSL required" in error] == []
        assert writers.lost() == set()
