"""Validation of `postgres.parameters`. The accepted values were checked against a real PostgreSQL server."""

from __future__ import annotations

from contextlib import nullcontext

import pytest

from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from ha.postgres.config.alter_system import sizes
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.parameter_values import known
from kube_flask.synth.settings.parameters import (
    MANAGED,
    OTHER_SETTING,
    REMOVED,
    memory_mb,
    normalized,
    read_at_start,
    validate,
)
from kube_flask.synth.settings.value_types import SettingsError
from synth.tests.platform import ha_json


def given(*parameters: str) -> Settings:
    return load(sets=[f"postgres.parameters.{each}" for each in parameters])


@pytest.mark.parametrize(
    "parameter",
    [
        *("work_mem=16MB", "Work_Mem=  70  MB  ", "work_mem=0x20000kB", "work_mem=010000", "work_mem=.5GB"),
        *("work_mem=1e3MB", "wal_buffers=-1", "statement_timeout=1.5h", "vacuum_cost_delay=2.5ms"),
        *(
            "jit=tru",
            "jit=OF",
            "jit=1",
            "wal_compression=LZ4",
            "wal_compression=yes",
            "client_min_messages=debug",
        ),
        *("TimeZone=Europe/Berlin", "timezone=Europe/Berlin", "sort_mem=1MB", "search_path="),
        *("wal_level=logical", "max_connections=900", "max_worker_processes=16", "max_wal_senders=20"),
        *("max_standby_streaming_delay=30s", "max_slot_wal_keep_size=256MB", "hot_standby_feedback=off"),
        *("myapp.user=x", "audit.user=x", "hnsw.ef_search=100", "pg_stat_statements.track=all"),
    ],
)
def test_values_that_postgresql_accepts_are_accepted(parameter: str) -> None:
    name, _, value = parameter.partition("=")
    assert given(parameter).postgres.parameters == {name: value}


@pytest.mark.parametrize(
    ("parameter", "message"),
    [
        ("wrk_mem=1MB", "is not a PostgreSQL parameter; did you mean work_mem?"),
        (
            "stats_temp_directory=/tmp",
            "no longer exists in PostgreSQL 17; remove it",
        ),
        ("wal_keep_segments=64", "use wal_keep_size"),
        ("io_method=worker", "was added in PostgreSQL 18, but postgres.version is 17; remove it"),
        ("log.statement=all", "did you mean log_statement?"),
        ("work_mem=16", "is '16', in kB; choose 64kB to 2047GB (B, kB, MB, GB, TB)"),
        ("work_mem=16mb", "is '16mb'; write 16MB"),
        ("work_mem=08", "is '08', in kB; choose"),
        ("checkpoint_timeout=1d 1h", "choose 30s to 1d (us, ms, s, min, h, d)"),
        ("seq_page_cost=-1", "is '-1'; choose 0 or more"),
        ("max_files_per_process=70MB", "is '70MB'; choose 64 to 2147483647"),
        ("jit=o", "is 'o'; write on or off"),
        ("log_statement=some", "is 'some'; write none, ddl, mod or all"),
        ("search_path=a\nb", "contains a line break"),
        ("wal_level=minimal", "which does not support standbys; write replica or logical"),
        ("min_wal_size=2MB", "choose 32MB or more"),
        ("server_version=18", "is fixed when PostgreSQL is built"),
        ("shared_buffers=1GB", "has a setting of its own; use postgres.shared_buffers_mb"),
        (
            "fsync=off",
            "is managed by kube-flask: the durability of acknowledged writes depends on it; remove it",
        ),
        ("Archive_Mode=on", "is managed by kube-flask: the `backup` settings configure WAL archiving"),
        ("kube_flask.epoch=1", "is managed by kube-flask"),
        ("auto_explain.log_min_duration=1s", "add it to postgres.parameters.shared_preload_libraries"),
        ("cron.database_name=shop", "needs the library pg_cron, which is not loaded"),
        (
            "session_preload_libraries=pg_cron",
            "as pg_cron loads only at startup; use shared_preload_libraries",
        ),
        ("auto_explan.log_analyze=on", "belongs to no known library; did you mean auto_explain.log_analyze?"),
        ("pg_stat_statements.trak=all", "did you mean pg_stat_statements.track?"),
        ("max_connections=50", "is 50; kube-flask needs 90, for its poolers, agents and backups"),
        ("huge_pages=on", "the pods request no huge pages, so PostgreSQL would not start; write try"),
        ("max_replication_slots=4", "is 4; kube-flask needs 10"),
        (
            "reserved_connections=20",
            "takes 10 connections from clients; also set max_connections to 800 or more",
        ),
        ("reserved_connections=0", "is 0; kube-flask needs 10, so that agents"),
        (
            "max_standby_streaming_delay=-1",
            "is '-1'; a standby cannot vote while a query blocks WAL replay: choose 0 to",
        ),
        ("max_standby_archive_delay=31s", "choose 0 to 30s"),
        ("max_slot_wal_keep_size=-1", "must not fill the volume: choose 256MB or more, or remove it"),
        ("max_slot_wal_keep_size=64MB", "choose 256MB or more"),
        (
            "post_auth_delay=5",
            "agents would treat a server that delays logins as failed; remove it",
        ),
    ],
)
def test_an_invalid_parameter_is_rejected_with_a_one_line_message(parameter: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        given(parameter)
    error = str(caught.value)
    assert error.startswith(f"--set: postgres.parameters.{parameter.partition('=')[0]} ")
    assert message in error
    assert "\n" not in error


@pytest.mark.parametrize("value", ["off", "F", "no", "0"])
def test_logical_wal_level_requires_hot_standby_feedback(value: str) -> None:
    feedback = "Hot_Standby_Feedback"
    with pytest.raises(UsageError, match=f"{feedback} is '{value}'; with wal_level logical, .* write on"):
        given("wal_level=Logical", f"{feedback}={value}")
    given("wal_level=logical", f"{feedback}=tr")


@pytest.mark.parametrize(
    ("libraries", "packages", "message"),
    [
        ("auto_explain, $libdir/pg_prewarm.so, of_my_own", (), None),
        ("pg_cron", ("postgresql-17-cron",), None),
        ("auto_explian", (), "names auto_explian, which is not a known library; did you mean auto_explain?"),
        ("auto_explain, pg_cron", (), "names pg_cron, .*; add postgresql-17-cron to postgres.packages"),
    ],
)
def test_a_preloaded_library_must_be_in_the_image(
    libraries: str, packages: tuple[str, ...], message: str | None
) -> None:
    with nullcontext() if message is None else pytest.raises(SettingsError, match=message):
        validate({"shared_preload_libraries": libraries}, packages)


def test_one_name_in_two_spellings_is_rejected() -> None:
    with pytest.raises(UsageError, match="work_mem duplicates Work_Mem; keep one"):
        given("Work_Mem=1MB", "work_mem=2MB")


@pytest.mark.parametrize("by", ["shared_preload_libraries", "session_preload_libraries"])
def test_parameters_of_a_loaded_library_are_accepted_and_validated(by: str) -> None:
    one, more = "auto_explain.log_min_duration=250ms", "theirs.zone=UTC"
    assert len(given(f"{by}=$libdir/auto_explain.so, theirs", one, more).postgres.parameters) == 3
    with pytest.raises(UsageError, match=r"log_min_duration is 'soon'; choose -1 to 24d"):
        given(f"{by}=auto_explain", "auto_explain.log_min_duration=soon")


@pytest.mark.parametrize(
    "parameter",
    [
        "max_connections=2000",
        "max_locks_per_transaction=100000",
        "wal_buffers=2000MB",
        "min_dynamic_shared_memory=2GB",
    ],
)
def test_parameters_that_exceed_the_memory_limit_are_rejected(parameter: str) -> None:
    with pytest.raises(UsageError, match=r"connections and postgres\.parameters it must be at least"):
        given(parameter)


def test_default_values_need_no_extra_memory() -> None:
    assert memory_mb({"max_locks_per_transaction": "64", "wal_buffers": "-1"}, 1000) == 0


def test_parameters_are_normalized_for_the_agents() -> None:
    parameters = {"timezone": "UTC", "MAX_WORKER_PROCESSES": "0x10", "My.User": "A", "sort_mem": "1MB"}
    expected = {"TimeZone": "UTC", "max_worker_processes": "16", "my.user": "A", "work_mem": "1MB"}
    assert normalized(parameters) == expected


@pytest.mark.parametrize(
    ("parameter", "restarts"),
    [
        ({"work_mem": "1MB"}, False),
        ({"my.user": "x"}, False),
        ({"Max_Connections": "900"}, True),
        ({"pg_stat_statements.max": "900"}, True),
        ({"pg_stat_statements.track": "all"}, False),
        ({"shared_preload_libraries": "pg_cron", "cron.timezone": "UTC"}, True),
        ({"shared_preload_libraries": "theirs", "theirs.size": "1"}, True),
    ],
)
def test_parameters_that_need_a_restart_are_read_at_start(parameter: dict[str, str], restarts: bool) -> None:
    assert (set(read_at_start(parameter)) == set(normalized(parameter))) == restarts


def test_a_restart_parameter_restarts_only_postgres_pods() -> None:
    from kube_flask.synth.constructs import agent_config

    usual, other = Settings(), given("max_worker_processes=16")
    assert agent_config.read_at_start(usual, "pgpool") == agent_config.read_at_start(other, "pgpool")
    assert agent_config.read_at_start(usual, "postgres") != agent_config.read_at_start(other, "postgres")
    assert agent_config.read_at_start(usual, "postgres") == agent_config.read_at_start(
        given("jit=on"), "postgres"
    )


@pytest.mark.parametrize("nodes", [3, 5])
def test_minimum_values_equal_those_that_the_agents_configure(nodes: int) -> None:
    # With backups, the agent adds the archive's slot to any value of the user.
    settings = load(sets=[f"postgres.nodes={nodes}", "backup.kind=none"])
    for name, least in sizes(AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0"), {}, {}).items():
        load(sets=[f"postgres.nodes={nodes}", f"postgres.parameters.{name}={least}"])
        if name not in ("max_prepared_transactions", "max_connections"):
            with pytest.raises(UsageError, match="kube-flask needs"):
                load(sets=[f"postgres.nodes={nodes}", f"postgres.parameters.{name}={least - 1}"])


def test_parameter_tables_agree_with_postgresql() -> None:
    assert {name for names in MANAGED.values() for name in names} | set(OTHER_SETTING) <= set(known())
    assert not set(REMOVED) & set(known())
