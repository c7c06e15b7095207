"""From the settings, through the ConfigMap and the agent's files, to a real PostgreSQL: parameters and pg_hba rules."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import psycopg2
import pytest

from ha.base.settings import Secrets, Settings
from ha.databases.declared import Declared
from ha.postgres.config.additions import Additions
from ha.postgres.config.files import Admission
from ha.quorum.record import Epoch
from ha.tests.certificates import install
from ha.tests.local_postgres import START_S, Postgres, local_postgres, rows
from ha.tests.waiting import until
from kube_flask.synth.settings.load import load

SETS = (
    *("postgres.resources.cpu=12", "postgres.resources.memory=6Gi", "storage.size=200Gi", "databases.shop="),
    *(
        "postgres.parameters.max_connections=200",
        "postgres.parameters.work_mem=7MB",
        "roles.shop2.twin_of=shop",
    ),
)
ROLES = ("shop", "shop2", "report", "repmgr", "monitor", "todo")
WITHOUT_THE_IMAGE = {
    **dict.fromkeys(("lc_messages", "lc_monetary", "lc_numeric", "lc_time"), "C"),
    **dict.fromkeys(("shared_preload_libraries", "synchronous_standby_names"), ""),
}
"""Overrides for what this machine lacks: the image's locales, repmgr and standbys."""
ADDED_IN_16 = re.compile(r"^(reserved_connections|scram_iterations) = .*", re.MULTILINE)
"""The installed PostgreSQL may be older than the image's."""


class Instance:
    """A real server whose configuration files the agent's Admission writes."""

    postgres: Postgres

    def configure(self, data: Path) -> None:
        self.run = data / "run"
        self.run.mkdir()
        install(self.run, "localhost")
        admission = self._admission()
        admission.reset({}, self.parameters)
        overrides = "".join(f"{name} = '{value}'\n" for name, value in WITHOUT_THE_IMAGE.items())
        (data / "postgresql.conf").write_text(f"include 'run/kube-flask.conf'\n{overrides}")
        (data / "postgresql.auto.conf").write_text("maintenance_work_mem = '99MB'\n")
        # The test's own session opens before the first reload, whatever its OS user is.
        (self.run / "pg_hba.conf").write_text("local all all trust\n")
        self._adapt_files()

    def _admission(self, *sets: str) -> Admission:
        from kube_flask.synth.constructs.agent_config import data

        files = data(load(sets=[*SETS, *sets], say=lambda _: None))
        settings = replace(
            Settings.parse(json.loads(files["ha.json"]), Secrets(), "postgres-0"), run=self.run
        )
        declared = Declared.parse(files)
        groups = declared.sizing.groups
        self.parameters = declared.parameters
        self.derived = {**groups["postgres"].parameters, **groups["storage"].parameters}
        admission = Admission(settings, cast(Any, self))
        admission.additions = lambda: Additions(self.derived, declared.pg_hba)
        admission.prefer(declared.parameters)
        return admission

    def _adapt_files(self) -> None:
        config = self.run / "kube-flask.conf"
        config.write_text(ADDED_IN_16.sub("", config.read_text()))
        for file in (self.run, *self.run.iterdir()) if os.getuid() == 0 else ():
            shutil.chown(file, "postgres")

    def apply(self, *rules: str, mode: str = "prefer", is_open: bool = True) -> None:
        admission = self._admission(f"tls.mode={mode}", f"postgres.pg_hba={json.dumps(rules)}")
        admission.take(self.parameters)
        admission.publish(Epoch(1), is_open=is_open)
        assert self.query("SELECT error FROM pg_hba_file_rules WHERE error IS NOT NULL") == []

    def reload(self) -> None:
        self._adapt_files()
        before = self.query("SELECT pg_conf_load_time()")
        self.query("SELECT pg_reload_conf()")
        until(lambda: self.query("SELECT pg_conf_load_time()") != before, START_S)

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        return rows(self.session, sql)

    def admits(self, user: str, dbname: str = "shop", sslmode: str = "disable", **more: str) -> bool:
        login = {
            "host": "127.0.0.1",
            "port": self.postgres.port,
            "password": "secret",
            "connect_timeout": START_S,
        }
        try:
            psycopg2.connect(user=user, dbname=dbname, sslmode=sslmode, **login, **more).close()
        except psycopg2.OperationalError as error:
            if "pg_hba.conf" not in str(error):
                raise
            return False
        return True


@pytest.fixture(scope="module")
def instance(new_database: Callable[[Path], None]) -> Iterator[Instance]:
    found = Instance()

    def create(data: Path) -> None:
        new_database(data)
        found.configure(data)

    with local_postgres(create) as found.postgres, closing(found.postgres.connect()) as found.session:
        found.query("CREATE DATABASE shop")
        for role in ROLES:
            found.query(f"CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret'")
        yield found


def test_postgresql_runs_with_the_derived_parameters_unless_they_are_set_explicitly(
    instance: Instance,
) -> None:
    explicit = {"max_connections": "200", "work_mem": "7MB", "maintenance_work_mem": "99MB"}
    assert {"work_mem", "maintenance_work_mem", "max_worker_processes", "max_wal_size"} < set(
        instance.derived
    )
    expected = instance.derived | explicit | {"shared_buffers": "1536MB"}
    assert {name: instance.query(f"SHOW {name}")[0][0] for name in expected} == expected


def test_a_rule_admits_only_its_range_and_encryption(instance: Instance) -> None:
    instance.apply("hostssl shop shop 127.0.0.0/8 scram-sha-256")
    assert instance.admits("shop", sslmode="require")
    assert [role for role in ("shop", "shop2", "report") if instance.admits(role)] == ["report"]
    instance.apply("hostssl shop shop 10.0.0.0/8 scram-sha-256")
    assert not instance.admits("shop", sslmode="require")
    instance.apply()
    assert instance.admits("shop")


def test_rejecting_everything_spares_the_platform(instance: Instance) -> None:
    instance.apply("host all all all reject")
    assert [role for role in ROLES if instance.admits(role, sslmode="require")] == ["repmgr", "monitor"]
    assert [
        role for role in ("repmgr", "shop") if instance.admits(role, sslmode="require", replication="true")
    ] == ["repmgr"]


def test_no_rule_admits_postgres_over_the_network_or_repmgr_without_tls(instance: Instance) -> None:
    for rules in ([], ["host all all all scram-sha-256"]):
        instance.apply(*rules)
        for kind in ({}, {"replication": "true"}):
            assert not instance.admits("postgres", sslmode="require", **kind)
            assert not instance.admits("repmgr", **kind)
            assert instance.admits("repmgr", sslmode="require", **kind)


def test_a_rule_bypasses_neither_required_tls_nor_a_closed_instance(instance: Instance) -> None:
    instance.apply("host all all all scram-sha-256", mode="require")
    assert instance.admits("shop", sslmode="require")
    assert [role for role in ROLES if instance.admits(role)] == []
    instance.apply("host all all all scram-sha-256", is_open=False)
    assert [role for role in ROLES if instance.admits(role)] == ["monitor"]
