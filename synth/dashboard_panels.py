"""The panels of the Grafana dashboard and their queries. synth/dashboard.py turns them into Grafana's JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from kube_flask.synth.settings import Settings

__all__ = ["PHASES", "PLAIN", "ROWS", "Colors", "Panel", "thresholds"]

GREEN, ORANGE, RED, BLUE, PLAIN = "green", "orange", "red", "blue", "text"
HOUR_S, DAY_S = 3600, 86400
Colors = Mapping[str, Mapping[float, str]]


@dataclass(frozen=True)
class Panel:
    """One dashboard panel.

    `queries` maps legends to PromQL; the deployment's matchers are added to every metric. `colors` maps thresholds to
    the color from that value up. `words` maps values to the text and color shown instead. `nothing` is the text and
    color shown when there is no data.
    """

    title: str
    about: str
    queries: Mapping[str, str]
    kind: Literal["timeseries", "state-timeline", "stat", "bargauge"] = "timeseries"
    unit: str = "short"
    colors: Mapping[float, str] = field(default_factory=dict)
    words: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    nothing: tuple[str, str] = ("no data", RED)
    shows: Literal["value", "name"] = "value"


def thresholds(settings: Settings) -> Colors:
    """Return the colors that follow the settings, by the title of their panel."""
    needed, backup = settings.sync_standbys, settings.backup
    tolerated = settings.postgres.nodes - 1 - needed
    return {
        "Acknowledging standbys": {0: RED, needed: ORANGE, needed + 1: GREEN},
        "Healthy poolers": {0: RED, 1: ORANGE, settings.pgpool.replicas: GREEN},
        "Detached instances": {0: GREEN, 1: ORANGE, tolerated + 1: RED},
        "Last backup age": {0: GREEN, 2 * backup.every_h * HOUR_S: RED},
        "Last restore test age": {0: GREEN, 2 * backup.test_every_d * DAY_S: ORANGE}
        if backup.test_every_d
        else {0: PLAIN},
    }


def _rate(counter: str, by: str = "") -> str:
    return f"sum{f' by ({by}) ' if by else ''}(rate({counter}[$__rate_interval]))"


IS_PRIMARY = 'kube_flask_role{role="primary"}'
PHASES = {
    "detect": "stood",
    "elect": "won",
    "promote": "promoted",
    "record": "led",
    "acknowledge": "confirmed",
    "total": "total",
}
"""Maps the names of failover phases on the demo application's /cluster page to the values of the label `phase`."""
# An instance keeps reporting the last failover that promoted it. Select only the most recent failover, which has the
# highest epoch (election number).
WON_LAST = "kube_flask_failover_epoch == scalar(max(kube_flask_epoch))"
BACKUP_NOTE = "Reported only by the primary, and only if backups are enabled."
NO_TODOS = ("no todo application", PLAIN)
NO_EXPORTER = ("needs monitoring.exporter", PLAIN)
BY_QUERY = "datname, queryid"
SPENT = _rate("pg_stat_statements_seconds_total", BY_QUERY)
WHICH_QUERY = "By database and queryid. For the SQL text, query pg_stat_statements in the database exporter."

# Metrics that only the primary reports are aggregated with max(), so that a line continues across a failover.
HEALTH = (
    (
        Panel(
            "Primary",
            "The instance that accepts writes. If there is none, or two, run `kube-flask status` for the reason.",
            {"{{pod}}": f'{IS_PRIMARY} == 1 or on () label_replace(vector(0), "pod", "none", "", "")'},
            "stat",
            colors={0: RED, 1: GREEN},
            shows="name",
        ),
        Panel(
            "Acknowledging standbys",
            "A commit waits for one standby with three voting instances, and for two with five.",
            {"standbys": "max(kube_flask_confirming_standbys)"},
            "stat",
            colors={0: RED, 1: ORANGE, 2: GREEN},
        ),
        Panel(
            "Healthy poolers",
            "Pooler pods that answer SQL and route writes to the current primary.",
            {"pools": "sum(kube_flask_pool_ready * kube_flask_pool_agree)"},
            "stat",
            colors={0: RED, 1: ORANGE, 2: GREEN},
        ),
        Panel(
            "Detached instances",
            "Instances that no pooler uses. If another voting instance fails, writes may stop.",
            {"servers": "sum(1 - max by (node) (kube_flask_pool_attached))"},
            "stat",
            colors={0: GREEN, 1: ORANGE, 2: RED},
        ),
        Panel(
            "Fullest volume",
            "Disk usage of the fullest data volume. At 85 %, enlarge the volumes with `kube-flask grow`.",
            {"used": "max(1 - kube_flask_volume_free_bytes / kube_flask_volume_size_bytes)"},
            "stat",
            "percentunit",
            {0: GREEN, 0.85: ORANGE, 0.95: RED},
        ),
        Panel(
            "Settings not applied",
            "Database and role settings that could not be applied. `kube-flask status` lists them.",
            {"settings": "count(group by (what) (kube_flask_undone)) or 0 * count(kube_flask_epoch)"},
            "stat",
            colors={0: GREEN, 1: ORANGE},
        ),
    ),
    (
        Panel(
            "Instance roles",
            "Down means empty, starting or stopped. A gap means that the instance's agent did not respond.",
            {"{{pod}}": f'max by (pod) (2 * {IS_PRIMARY} or kube_flask_role{{role="standby"}})'},
            "state-timeline",
            words={0: ("down", RED), 1: ("standby", BLUE), 2: ("primary", GREEN)},
        ),
        Panel(
            "Replication lag",
            "WAL that each standby has yet to replay, as reported by the primary.",
            {"{{node}}": "max by (node) (kube_flask_replica_lag_bytes)"},
            unit="bytes",
        ),
        Panel(
            "Last failover",
            "Phases of the last failover, up to the first acknowledged write. Cleared when the primary restarts.",
            {
                word: f'kube_flask_failover_phase_seconds{{phase="{phase}"}} and on (pod) ({WON_LAST})'
                for word, phase in PHASES.items()
            },
            "bargauge",
            "s",
            {0: BLUE},
            nothing=("none on record", PLAIN),
        ),
    ),
)
BACKUPS = (
    (
        Panel(
            "Last backup age",
            f"Time since the last backup of any type finished. {BACKUP_NOTE}",
            {"age": 'min(kube_flask_backup_age_seconds{type="any"})'},
            "stat",
            "s",
            {0: GREEN, 2 * DAY_S: RED},
            nothing=("none known", RED),
        ),
        Panel(
            "Last restore test age",
            f"Time since the restore-test Job last restored and verified a backup. {BACKUP_NOTE}",
            {"age": "min(kube_flask_restore_proven_age_seconds)"},
            "stat",
            "s",
            {0: GREEN, 14 * DAY_S: ORANGE},
            nothing=("none known", ORANGE),
        ),
        Panel(
            "WAL archive",
            f"After a gap, point-in-time recovery is possible again only from the next backup on. {BACKUP_NOTE}",
            {"archive": "max(kube_flask_archive_broken)"},
            "stat",
            words={0: ("no gap", GREEN), 1: ("has a gap", RED)},
            nothing=("none known", RED),
        ),
    ),
    (
        Panel(
            "WAL archive backlog",
            f"16 MB segments that are not archived yet and use space on the data volume. {BACKUP_NOTE}",
            {"segments": "max(kube_flask_archive_backlog)"},
            nothing=("no backups, or no primary", PLAIN),
        ),
        Panel(
            "Free disk space",
            "Free space on each data volume. It shrinks while WAL waits to be archived.",
            {"{{pod}}": "min by (pod) (kube_flask_volume_free_bytes)"},
            unit="bytes",
        ),
    ),
)
LOAD = (
    (
        Panel(
            "pgpool connection slots in use",
            "For pgpool:5432 and pgpool-ro. A full pooler rejects further clients.",
            {"{{pod}}": "max by (pod) (kube_flask_pool_clients / kube_flask_pool_places)"},
            unit="percentunit",
        ),
        Panel(
            "Connections on the primary",
            "At the limit, which is max_connections without the reserved slots, the primary rejects further clients.",
            {"in use": "max(kube_flask_connections)", "limit": "max(kube_flask_connections_limit)"},
        ),
        Panel(
            "New clients are served",
            "Whether a new login works, at the primary and through every pooler. If not, `kube-flask status` says why.",
            {"{{through}}": "min by (through) (kube_flask_serves_clients)"},
            "state-timeline",
            words={0: ("no", RED), 1: ("yes", GREEN)},
        ),
    ),
    (
        Panel(
            "PgBouncer clients",
            "On pgpool:6432. If clients wait long while PgBouncer is not paused, transactions are slow or "
            "pgpool.pooled_sessions is too small.",
            {
                "connected": "sum(kube_flask_pool_pooled_clients)",
                "waiting for a connection": "sum(kube_flask_pool_pooled_waiting)",
            },
        ),
        Panel(
            "Time PgBouncer was paused",
            "Share of time in which pgpool:6432 held transactions, during a switchover or without a primary.",
            {"{{pod}}": _rate("kube_flask_pool_pooled_held_seconds_total", "pod")},
            unit="percentunit",
        ),
        Panel(
            "Rejected and disconnected clients",
            "Rejected: a pooler was full. Disconnected: a PgBouncer transaction was running on a former primary.",
            {
                "rejected": f"60 * {_rate('kube_flask_pool_refused_total')}",
                "disconnected": f"60 * {_rate('kube_flask_pool_pooled_cut_off_total')}",
            },
            unit="cpm",
        ),
    ),
    (
        Panel(
            "WAL written",
            "The rate at which the primary writes WAL.",
            # The LSN is not a counter: it jumps when an instance is cloned or rewound.
            {
                "primary": "max(deriv(kube_flask_lsn_bytes[$__rate_interval]) "
                f"and on (pod) min_over_time({IS_PRIMARY}[$__rate_interval]) == 1)"
            },
            unit="Bps",
        ),
        Panel(
            "Todo: requests",
            "By HTTP status. Retried: requests that needed more than one attempt at the database.",
            {
                "{{status}}": _rate("todo_requests_total", "status"),
                "retried": _rate("todo_wait_seconds_count"),
            },
            unit="reqps",
            nothing=NO_TODOS,
        ),
        Panel(
            "Todo: latency",
            "Estimated from histogram buckets, the smallest of which is 10 ms.",
            {
                name: f"histogram_quantile({share}, {_rate('todo_request_seconds_bucket', 'le')})"
                for name, share in (("median", 0.5), ("p99", 0.99))
            },
            unit="s",
            nothing=NO_TODOS,
        ),
    ),
)
POSTGRESQL = (
    (
        Panel(
            "Exporter connectivity",
            "exporter-0 monitors postgres-0, and so on. A gap means that the exporter did not respond.",
            {"{{pod}}": "max by (pod) (pg_up)"},
            "state-timeline",
            words={0: ("unreachable", RED), 1: ("reachable", GREEN)},
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Connections",
            "As a share of max_connections. A full instance rejects further connections.",
            {
                "{{pod}}": "sum by (pod) (pg_stat_database_numbackends) "
                "/ max by (pod) (pg_settings_max_connections)"
            },
            unit="percentunit",
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Transactions",
            "Commits per instance, and rollbacks on all instances. Includes kube-flask's own health checks.",
            {
                "{{pod}}": _rate("pg_stat_database_xact_commit", "pod"),
                "rolled back": _rate("pg_stat_database_xact_rollback"),
            },
            unit="ops",
            nothing=NO_EXPORTER,
        ),
    ),
    (
        Panel(
            "Cache hit ratio",
            "Share of blocks found in shared_buffers. The others came from the page cache or the disk.",
            {
                "{{pod}}": "{hit} / ({hit} + {read})".format(
                    hit=_rate("pg_stat_database_blks_hit", "pod"),
                    read=_rate("pg_stat_database_blks_read", "pod"),
                )
            },
            unit="percentunit",
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Locks",
            "On all instances. If sessions wait long, check the longest transaction.",
            {
                "locks": "sum(pg_locks_count)",
                "waiting sessions": 'sum(pg_stat_activity_count{wait_event_type="Lock"}) or 0 * max(pg_up == 1)',
                "deadlocks per minute": f"60 * {_rate('pg_stat_database_deadlocks')}",
            },
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Longest transaction",
            "An open transaction holds its locks, and keeps VACUUM from removing rows that it might see.",
            {"{{pod}}": 'max by (pod) (pg_stat_activity_max_tx_duration{backend_type="client backend"})'},
            unit="s",
            nothing=NO_EXPORTER,
        ),
    ),
    (
        Panel(
            "Slowest queries",
            f"Mean execution time per call. {WHICH_QUERY}",
            {
                "{{datname}} {{queryid}}": f"topk(5, {SPENT} "
                f"/ ({_rate('pg_stat_statements_calls_total', BY_QUERY)} > 0))"
            },
            unit="s",
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Queries by total time",
            f"Execution time per second over all calls: 1 equals one fully busy session. {WHICH_QUERY}",
            {"{{datname}} {{queryid}}": f"topk(5, {SPENT})"},
            nothing=NO_EXPORTER,
        ),
    ),
)
ROWS: dict[str, Sequence[Sequence[Panel]]] = {
    "Cluster health": HEALTH,
    "Backups": BACKUPS,
    "Connections and load": LOAD,
    "PostgreSQL statistics": POSTGRESQL,
}
"""The dashboard's rows by title. Each row has lines of panels, and the panels of a line share its width."""
