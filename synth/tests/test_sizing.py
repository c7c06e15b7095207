"""The parameters derived from the sizes, the poolers' size under a low max_connections, and what synth prints."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from ha.postgres.config.alter_system import sizes
from kube_flask.synth.settings import Settings, derive, parameters
from kube_flask.synth.settings.derived_parameters import of_pod, of_volume
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.warnings.sizing import DEFAULT_RESERVED, sizing_notes
from synth.tests.platform import ha_json

LARGE = ("postgres.resources.cpu=16", "postgres.resources.memory=64Gi", "storage.size=2Ti")
P = "postgres.parameters."


def derived(settings: Settings) -> dict[str, str]:
    return of_pod(settings, settings.postgres.resources) | of_volume(settings)


def notes(*sets: str) -> str:
    return "\n".join(sizing_notes(load(sets=sets), {}))


@pytest.mark.parametrize("preset", [None, *PRESETS])
def test_the_defaults_and_the_presets_derive_and_print_nothing(preset: str | None) -> None:
    assert (derived(load(preset)), sizing_notes(load(preset), {})) == ({}, [])


@pytest.mark.parametrize("preset", [None, "gke"])
def test_a_large_instance_gets_parameters_for_its_size(preset: str | None) -> None:
    found = derived(load(preset, sets=LARGE))
    assert found == {
        **{"shared_buffers": "16GB", "effective_cache_size": "48GB", "work_mem": "20MB"},
        **{"maintenance_work_mem": "2GB", "autovacuum_work_mem": "1GB"},
        **{"max_worker_processes": "24", "max_parallel_workers": "16"},
        **{"max_parallel_workers_per_gather": "4", "max_parallel_maintenance_workers": "4"},
        **{"autovacuum_max_workers": "8", "autovacuum_vacuum_cost_limit": "1600"},
        **{"autovacuum_vacuum_scale_factor": "0.05", "autovacuum_analyze_scale_factor": "0.02"},
        **{"max_wal_size": "16GB", "min_wal_size": "4GB"},
    }


@pytest.mark.parametrize(
    ("setting", "left_out"),
    [
        ("postgres.shared_buffers_mb=512", "shared_buffers ="),
        (f"{P}Work_Mem=8MB", " work_mem ="),
        (f"{P}max_wal_size=1GB", "wal_size ="),
        ("postgres.derive_parameters=never", "derived"),
    ],
)
def test_explicit_values_win(setting: str, left_out: str) -> None:
    assert left_out in notes(*LARGE)
    assert left_out not in notes(*LARGE, setting)


def test_derived_buffers_leave_memory_for_every_connection() -> None:
    settings = load(sets=["postgres.resources.memory=4Gi", f"{P}max_connections=1600"])
    assert derived(settings) == {"shared_buffers": f"{4096 - derive.postgres_memory_mb(0, 1600)}MB"}


def test_a_small_read_replica_has_its_own_memory_but_the_primarys_worker_limit() -> None:
    small = ("postgres.readers=1", "readers.resources.cpu=2", "readers.resources.memory=8Gi")
    settings = load(sets=[*LARGE, *small])
    found = of_pod(settings, settings.readers.resources)
    assert (found["shared_buffers"], found["max_worker_processes"]) == ("2GB", "24")
    assert "max_parallel_workers" not in found
    assert "derived from readers.resources (cpu 2, memory 8Gi): shared_buffers = 2GB" in notes(*LARGE, *small)


def test_only_what_follows_from_the_resources_restarts_the_instances() -> None:
    from kube_flask.synth.constructs.agent_config import data, read_at_start

    large = load(sets=LARGE)
    assert parameters.read_at_start(of_volume(large)) == {}
    for setting, restarts in {
        "storage.size=50Gi": False,
        f"{P}work_mem=1MB": False,
        "postgres.pg_hba=host all postgres all reject": False,
        "postgres.derive_parameters=always": True,
    }.items():
        other = load(sets=[*LARGE, setting])
        assert data(other) != data(large)
        assert (read_at_start(other, "postgres") != read_at_start(large, "postgres")) == restarts
        assert read_at_start(other, "pgpool") == read_at_start(large, "pgpool")


def test_agents_of_earlier_releases_see_no_derived_value() -> None:
    from kube_flask.synth.constructs.agent_config import data

    small, large = data(Settings()), data(load(sets=LARGE))
    assert [name for name in large if large[name] != small[name]] == ["sizing.json"]


@pytest.mark.parametrize(("nodes", "pools"), [(3, 2), (5, 2), (3, 4)])
@pytest.mark.parametrize("limit", [130, 200, 203, 500])
def test_the_poolers_shrink_to_fit_max_connections(limit: int, nodes: int, pools: int) -> None:
    sets = [f"postgres.nodes={nodes}", f"pgpool.replicas={pools}", "todo.enabled=false"]
    settings = load(sets=[*sets, f"{P}max_connections={limit}"])
    children = settings.num_init_children
    assert derive.max_connections(nodes, pools, children) <= limit
    assert derive.max_connections(3, pools, children + 1) + 4 > limit
    agent = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    assert agent.pgpool.num_init_children == children
    assert sizes(agent, {}, settings.postgres.parameters)["max_connections"] == limit


def test_reserved_connections_come_out_of_the_poolers_share() -> None:
    settings = load(sets=[f"{P}max_connections=300", f"{P}reserved_connections=40"])
    assert settings.max_connections + 30 <= 300


@pytest.mark.parametrize(
    ("sets", "note"),
    [
        (
            [f"{P}max_connections=200"],
            "accepts 41 clients at port 5432 instead of 240, enough for pgpool.clients_per_s: 3",
        ),
        (
            [f"{P}max_connections=200", "pgpool.pooled_sessions=50", "databases.shop=", "databases.blog="],
            "full PgBouncer pools need 200",
        ),
        (
            ["postgres.shared_buffers_mb=16384", "postgres.resources.memory_limit=64Gi"],
            "raise postgres.resources.memory,",
        ),
        (["postgres.resources.memory_limit=64Gi"], "follow the request postgres.resources.memory (1Gi)"),
        (
            ["roles.report.connections=900", "roles.report.createdb=true"],
            "is 900, but max_connections is 790",
        ),
        ([f"{P}jit=true"], "jit has no effect"),
        ([f"{P}log_filename=a.log"], "log_filename has no effect"),
        ([f"{P}log_destination=jsonlog"], "can only be stderr"),
        ([f"{P}track_counts=off"], "stops autovacuum"),
        ([f"{P}max_parallel_workers=16"], "max_worker_processes is lower"),
        ([f"{P}min_wal_size=1GB"], "max_wal_size is lower"),
        ([f"{P}maintenance_work_mem=4GB"], "can exceed postgres.resources.memory_limit (3Gi)"),
        (
            [f"{P}shared_preload_libraries=pg_cron", "postgres.packages=postgresql-17-cron"],
            'workers must be "on"',
        ),
    ],
)
def test_a_setting_that_does_not_do_what_it_says_gets_a_note(sets: list[str], note: str) -> None:
    assert note in notes(*sets)


def test_parameters_that_work_get_no_note() -> None:
    assert notes(f"{P}jit=off", f"{P}max_connections=900", f"{P}wal_keep_size=1GB", f"{P}work_mem=64MB") == ""


CRON = ("postgres.packages=postgresql-17-cron", "databases.shop.extensions=pg_cron")


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (
            ["postgres.packages=postgresql-16-pgvector"],
            "postgres.version is 17; write postgresql-17-pgvector",
        ),
        (["postgres.packages=postgresql-18-postgis-3"], "write postgresql-17-postgis-3"),
        (["postgres.packages=postgresql-plpython3-16"], "write postgresql-plpython3-17"),
        (CRON, "add it to postgres.parameters.shared_preload_libraries"),
        ([*CRON, f"{P}shared_preload_libraries=pg_cron"], "cron.database_name to shop"),
        ([f"{P}ssl=off", "tls.mode=prefer"], "could not connect"),
        (
            ["todo.enabled=true", f"{P}max_connections=183"],
            "max_connections is 183; .* 184 with the demo .* todo.enabled: false",
        ),
    ],
)
def test_a_setting_that_cannot_work_is_refused(sets: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        load(sets=sets)


def test_packages_of_postgresql_17_and_preloaded_extensions_are_accepted() -> None:
    packages = (
        "postgresql-17-cron,postgresql-17-postgis-3,postgresql-plpython3-17,postgresql-17-h3,libgeos-c1t64"
    )
    loaded = (f"{P}shared_preload_libraries=pg_cron", f"{P}cron.database_name=shop")
    assert len(load(sets=[*CRON, *loaded, f"postgres.packages={packages}"]).postgres.packages) == 5


@pytest.mark.parametrize(("reserved", "notes"), [(10, 1), (19, 1), (20, 0)])
def test_fewer_reserved_connections_than_the_default_get_a_note(reserved: int, notes: int) -> None:
    template = Path(__file__).parents[2] / "ha" / "templates" / "kube-flask.conf.j2"
    assert f"\nreserved_connections = {DEFAULT_RESERVED}\n" in template.read_text()
    settings = load(sets=[f"{P}max_connections=900", f"{P}reserved_connections={reserved}"])
    assert sum("promotion of a standby" in note for note in sizing_notes(settings, {})) == notes
