"""`kube-flask restore` brings a dropped table back. The test needs backups, which `make up` enables."""

from __future__ import annotations

import json

import pytest

from e2e.support.command_line import output_of
from e2e.support.kubectl import Kubectl
from e2e.support.platform import kube_flask_command, primary, psql
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.restore_experiment import CLOCK
from kube_flask.chaos.targets.kind import KindTarget

NAME = "table_restore"
"""The name of the database and of its owner."""

pytestmark = pytest.mark.only_on("kind")


def test_a_dropped_table_comes_back(target: KindTarget, kubectl: Kubectl, settings: Settings) -> None:
    if "backup" not in json.loads(kubectl.get("configmap", "ha")["data"]["ha.json"]):
        pytest.skip("backups are disabled on this cluster; `make up` creates one with backups")
    pod = primary(target).name
    psql(kubectl, pod, f"CREATE ROLE {NAME}", f"CREATE DATABASE {NAME} OWNER {NAME}")
    try:
        backup = [*kubectl.program, "exec", pod, "--container=postgres", "--", "ha", "backup", "--wait"]
        assert "is complete" in output_of(backup)
        # The sleep is needed because a backup's end is recorded in whole seconds, rounded up.
        create = "CREATE TABLE orders AS SELECT 42 AS a"
        psql(kubectl, pod, f"SET ROLE {NAME}", create, "SELECT pg_sleep(1)", database=NAME)
        [at] = psql(kubectl, pod, CLOCK)
        psql(kubectl, pod, "DROP TABLE orders", database=NAME)
        what = f"--table={NAME}.orders", f"--at={at}", "--as=back"
        printed = output_of(kube_flask_command(settings, "restore", *what))
        assert "back.orders" in printed
        assert "equal the backup's" in printed
        owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'orders'"
        assert psql(kubectl, pod, "TABLE back.orders", owner, database=NAME) == ["42", NAME]
        eventually(
            lambda: kubectl("get", "jobs,pods,persistentvolumeclaims", "--output=name").split(),
            lambda seen: not [one for one in seen if "/restore-" in one and "/restore-test" not in one],
            within=60,
        )
    finally:
        psql(kubectl, primary(target).name, f"DROP DATABASE {NAME} WITH (FORCE)", f"DROP ROLE {NAME}")
