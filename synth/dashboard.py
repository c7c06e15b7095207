"""The Grafana dashboard, from a table of panels: `python -m synth.dashboard` writes it beside the manual.

Like the alerts it is no part of dist/: it serves all platforms of a Prometheus, and belongs where Grafana is.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

__all__ = ["COLUMNS", "ROWS", "Json", "Panel", "dashboard", "files", "main"]

Json = dict[str, Any]
GREEN, ORANGE, RED, BLUE, PLAIN = "green", "orange", "red", "blue", "text"
DAY_S = 86400
COLUMNS = 24
"""The width of Grafana's grid."""
SOURCE = {"type": "prometheus", "uid": "${datasource}"}
METRIC = re.compile(r"\b((?:kube_flask|todo|pg)_\w+)(?:\{([^}]*)\})?")
CONFIG_MAP = """\
# Written by `python -m synth.dashboard`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kube-flask-dashboard
  labels:
    grafana_dashboard: "1"
data:
  kube-flask.json: |
"""


@dataclass(frozen=True)
class Panel:
    """One picture.

    queries: PromQL by legend, without the namespace, which every metric gets. colors: from which value on each holds.
    words: text and color in place of a value. nothing: the same where there is no value.
    """

    title: str
    about: str
    queries: Mapping[str, str]
    kind: Literal["timeseries", "state-timeline", "stat", "bargauge"] = "timeseries"
    unit: str = "short"
    colors: Mapping[float, str] = field(default_factory=dict)
    words: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    nothing: tuple[str, str] = ("not heard of", RED)
    shows: Literal["value", "name"] = "value"


def _rate(counter: str, by: str = "") -> str:
    return f"sum{f' by ({by}) ' if by else ''}(rate({counter}[$__rate_interval]))"


IS_PRIMARY = 'kube_flask_role{role="primary"}'
PHASES = {
    "notice": "stood",
    "vote": "won",
    "promote": "promoted",
    "record": "led",
    "confirm": "confirmed",
    "total": "total",
}
"""The words of the page /cluster for the label `phase`."""
# A member goes on telling the last failover that it won, however many others have won since.
WON_LAST = "kube_flask_failover_epoch == scalar(max(kube_flask_epoch))"
OF_BACKUPS = "Only a primary with backups tells it."
NO_TODOS = ("no todo application", PLAIN)
NO_EXPORTER = ("needs monitoring.exporter", PLAIN)
BY_QUERY = "datname, queryid"
SPENT = _rate("pg_stat_statements_seconds_total", BY_QUERY)
WHICH_QUERY = "By database and queryid; the view pg_stat_statements in the database exporter has the text."

# What only the primary tells is taken by max(), so that a line goes on after a failover.
WELL = (
    (
        Panel(
            "Primary",
            "The member that takes writes. With none, or two, `ha status` says why.",
            {"{{pod}}": f'{IS_PRIMARY} == 1 or on () label_replace(vector(0), "pod", "none", "", "")'},
            "stat",
            colors={0: RED, 1: GREEN},
            shows="name",
        ),
        Panel(
            "Standbys that confirm",
            "A write needs one with three members, and two with five; else it waits.",
            {"standbys": "max(kube_flask_confirming_standbys)"},
            "stat",
            colors={0: RED, 1: ORANGE, 2: GREEN},
        ),
        Panel(
            "Pools that serve",
            "Those that answer SQL and send writes to the true primary.",
            {"pools": "sum(kube_flask_pool_ready * kube_flask_pool_agree)"},
            "stat",
            colors={0: RED, 1: ORANGE, 2: GREEN},
        ),
        Panel(
            "Servers away",
            "Those that no pool uses. The loss of another member may stop writes.",
            {"servers": "sum(1 - max by (node) (kube_flask_pool_attached))"},
            "stat",
            colors={0: GREEN, 1: ORANGE, 2: RED},
        ),
        Panel(
            "Fullest volume",
            "Enlarge the volumes from 85 % on: `kube-flask grow`.",
            {"used": "max(1 - kube_flask_volume_free_bytes / kube_flask_volume_size_bytes)"},
            "stat",
            "percentunit",
            {0: GREEN, 0.85: ORANGE, 0.95: RED},
        ),
        Panel(
            "Settings refused",
            "What the settings say of databases and roles and could not be done; `ha status` names it.",
            {"settings": "count(group by (what) (kube_flask_undone)) or 0 * count(kube_flask_epoch)"},
            "stat",
            colors={0: GREEN, 1: ORANGE},
        ),
    ),
    (
        Panel(
            "Roles",
            "Down: empty, starting or stopped. A gap: its agent did not answer.",
            {"{{pod}}": f'max by (pod) (2 * {IS_PRIMARY} or kube_flask_role{{role="standby"}})'},
            "state-timeline",
            words={0: ("down", RED), 1: ("standby", BLUE), 2: ("primary", GREEN)},
        ),
        Panel(
            "Standbys behind",
            "WAL that each has yet to replay, as the primary sees it.",
            {"{{node}}": "max by (node) (kube_flask_replica_lag_bytes)"},
            unit="bytes",
        ),
        Panel(
            "Last failover",
            "How the present primary took over, until the first confirmed write. It forgets this when it restarts.",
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
COME_BACK = (
    (
        Panel(
            "Last backup",
            f"Since the last one of any type ended. {OF_BACKUPS}",
            {"age": 'min(kube_flask_backup_age_seconds{type="any"})'},
            "stat",
            "s",
            {0: GREEN, 2 * DAY_S: RED},
            nothing=("none known", RED),
        ),
        Panel(
            "Restore proven",
            f"Since the Job restore-test restored a backup and all was there. {OF_BACKUPS}",
            {"age": "min(kube_flask_restore_proven_age_seconds)"},
            "stat",
            "s",
            {0: GREEN, 14 * DAY_S: ORANGE},
            nothing=("none known", ORANGE),
        ),
        Panel(
            "WAL archive",
            f"With a gap, later moments can be restored only from the next backup on. {OF_BACKUPS}",
            {"archive": "max(kube_flask_archive_broken)"},
            "stat",
            words={0: ("no gap", GREEN), 1: ("has a gap", RED)},
            nothing=("none known", RED),
        ),
    ),
    (
        Panel(
            "WAL that waits for the archive",
            f"Segments of 16 MB: in no backup yet, and they take room on the volume. {OF_BACKUPS}",
            {"segments": "max(kube_flask_archive_backlog)"},
            nothing=("no backups, or no primary", PLAIN),
        ),
        Panel(
            "Free on the volumes",
            "It falls while WAL waits for the archive.",
            {"{{pod}}": "min by (pod) (kube_flask_volume_free_bytes)"},
            unit="bytes",
        ),
    ),
)
BUSY = (
    (
        Panel(
            "Places taken in the pools",
            "At pgpool:5432 and pgpool-ro. A full pool refuses further clients.",
            {"{{pod}}": "max by (pod) (kube_flask_pool_clients / kube_flask_pool_places)"},
            unit="percentunit",
        ),
        Panel(
            "Clients of the pooled address",
            "At pgpool:6432. If some wait for long while no pool holds them, transactions are slow or "
            "pgpool.pooled_sessions is too small.",
            {
                "connected": "sum(kube_flask_pool_pooled_clients)",
                "waiting for a session": "sum(kube_flask_pool_pooled_waiting)",
            },
        ),
        Panel(
            "Time that pools held transactions",
            "At pgpool:6432, for a handover or because no primary was there.",
            {"{{pod}}": _rate("kube_flask_pool_pooled_held_seconds_total", "pod")},
            unit="percentunit",
        ),
        Panel(
            "Clients turned away",
            "Refused: a pool was full. Cut off: a pooled transaction was on a former primary.",
            {
                "refused": f"60 * {_rate('kube_flask_pool_refused_total')}",
                "cut off": f"60 * {_rate('kube_flask_pool_pooled_cut_off_total')}",
            },
            unit="cpm",
        ),
    ),
    (
        Panel(
            "WAL written",
            "How much all clients together change.",
            # The position is no counter: it leaps when a member is cloned or rewound.
            {
                "primary": "max(deriv(kube_flask_lsn_bytes[$__rate_interval]) "
                f"and on (pod) min_over_time({IS_PRIMARY}[$__rate_interval]) == 1)"
            },
            unit="Bps",
        ),
        Panel(
            "Todo: answers",
            "By HTTP status. Tried again: those among them that needed a second try at the database.",
            {
                "{{status}}": _rate("todo_requests_total", "status"),
                "tried again": _rate("todo_wait_seconds_count"),
            },
            unit="reqps",
            nothing=NO_TODOS,
        ),
        Panel(
            "Todo: time to answer",
            "Estimated from buckets, of which the smallest is 10 ms.",
            {
                name: f"histogram_quantile({share}, {_rate('todo_request_seconds_bucket', 'le')})"
                for name, share in (("median", 0.5), ("p99", 0.99))
            },
            unit="s",
            nothing=NO_TODOS,
        ),
    ),
)
INSIDE = (
    (
        Panel(
            "Servers that the exporters reach",
            "exporter-0 tells of postgres-0, and so on. A gap: the exporter did not answer.",
            {"{{pod}}": "max by (pod) (pg_up)"},
            "state-timeline",
            words={0: ("not reached", RED), 1: ("reached", GREEN)},
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Connections",
            "Of max_connections. A full server refuses further ones.",
            {
                "{{pod}}": "sum by (pod) (pg_stat_database_numbackends) "
                "/ max by (pod) (pg_settings_max_connections)"
            },
            unit="percentunit",
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Transactions",
            "Committed on each server, and rolled back on all. The platform's own checks are among them.",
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
            "Found in the cache",
            "Blocks that were in shared_buffers; the others came from the kernel's cache or the disk.",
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
            "On all servers. If sessions wait for long, look at the longest transaction.",
            {
                "locks": "sum(pg_locks_count)",
                "sessions that wait": 'sum(pg_stat_activity_count{wait_event_type="Lock"}) or 0 * max(pg_up == 1)',
                "deadlocks a minute": f"60 * {_rate('pg_stat_database_deadlocks')}",
            },
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Longest transaction",
            "While it is open it keeps its locks, and VACUUM leaves the rows that it might see.",
            {"{{pod}}": 'max by (pod) (pg_stat_activity_max_tx_duration{backend_type="client backend"})'},
            unit="s",
            nothing=NO_EXPORTER,
        ),
    ),
    (
        Panel(
            "Slowest queries",
            f"The mean time of one call. {WHICH_QUERY}",
            {
                "{{datname}} {{queryid}}": f"topk(5, {SPENT} "
                f"/ ({_rate('pg_stat_statements_calls_total', BY_QUERY)} > 0))"
            },
            unit="s",
            nothing=NO_EXPORTER,
        ),
        Panel(
            "Queries that take the most time",
            f"All calls together: 1 is one session that does nothing else. {WHICH_QUERY}",
            {"{{datname}} {{queryid}}": f"topk(5, {SPENT})"},
            nothing=NO_EXPORTER,
        ),
    ),
)
ROWS: dict[str, Sequence[Sequence[Panel]]] = {
    "Is it well?": WELL,
    "Can I come back?": COME_BACK,
    "Who is busy?": BUSY,
    "What does PostgreSQL do?": INSIDE,
}
"""The lines of each row; the panels of a line share its width."""


def dashboard() -> Json:
    """Return Grafana's model of it."""
    namespaces = "label_values(kube_flask_role, namespace)"
    variables = [
        {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
        # refresh 2: whenever the time range changes.
        {"name": "namespace", "label": "Namespace", "type": "query", "query": namespaces}
        | {"datasource": SOURCE, "refresh": 2, "sort": 1},
    ]
    return {
        "uid": "kube-flask",
        "title": "kube-flask",
        "tags": ["postgresql"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": variables},
        "panels": [{"id": number, **panel} for number, panel in enumerate(_placed(), 1)],
    }


def _placed() -> Iterator[Json]:
    top = 0
    for title, lines in ROWS.items():
        place = {"x": 0, "y": top, "w": COLUMNS, "h": 1}
        yield {"type": "row", "title": title, "gridPos": place, "collapsed": False, "panels": []}
        top += 1
        for line in lines:
            width, height = COLUMNS // len(line), 4 if all(one.kind == "stat" for one in line) else 7
            for index, panel in enumerate(line):
                yield _drawn(panel, {"x": index * width, "y": top, "w": width, "h": height})
            top += height


def _drawn(panel: Panel, place: Json) -> Json:
    # Over a range, a figure would be the last one that was heard, and stay green when its pod is gone.
    now = panel.kind in ("stat", "bargauge")
    last = {"reduceOptions": {"calcs": ["last"], "values": False}}
    options: dict[str, Json] = {
        "stat": {**last, "colorMode": "background", "graphMode": "none", "textMode": panel.shows},
        "bargauge": {**last, "orientation": "horizontal", "displayMode": "basic"},
        "state-timeline": {"mergeValues": True, "showValue": "auto", "legend": {"showLegend": False}},
        "timeseries": {
            "legend": {"showLegend": True, "displayMode": "list", "placement": "bottom"},
            "tooltip": {"mode": "multi"},
        },
    }
    targets = [
        {"refId": chr(ord("A") + index), "expr": METRIC.sub(_in_namespace, query), "legendFormat": legend}
        | {"instant": now, "range": not now}
        for index, (legend, query) in enumerate(panel.queries.items())
    ]
    return {
        "type": panel.kind,
        "title": panel.title,
        "description": panel.about,
        "gridPos": place,
        "datasource": SOURCE,
        "targets": targets,
        "fieldConfig": {"defaults": _values(panel, now), "overrides": []},
        "options": options[panel.kind],
    }


def _in_namespace(metric: re.Match[str]) -> str:
    return f'{metric[1]}{{namespace="$namespace"{f", {metric[2]}" if metric[2] else ""}}}'


def _values(panel: Panel, now: bool) -> Json:
    """How values are shown."""
    text, color = panel.nothing
    words = {str(value): {"text": word, "color": its} for value, (word, its) in panel.words.items()}
    mappings: list[Json] = [{"type": "value", "options": words}] if words else []
    shown: Json = {"unit": panel.unit, "min": 0, "noValue": text, "mappings": mappings}
    if not now:
        # With thresholds a timeline would show those, and not the words.
        return shown | {"color": {"mode": "palette-classic"}}
    # Else no value has the color of the lowest one, which is often green.
    mappings.append(
        {"type": "special", "options": {"match": "null", "result": {"text": text, "color": color}}}
    )
    # Grafana's first step has no value.
    steps = [{"value": at or None, "color": its} for at, its in (panel.colors or {0: PLAIN}).items()]
    return shown | {"color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": steps}}


def files() -> dict[str, str]:
    """Return the file to import and the ConfigMap for Grafana's sidecar, by their names."""
    text = json.dumps(dashboard(), indent=1) + "\n"
    return {"dashboard.json": text, "dashboard.k8s.yaml": CONFIG_MAP + textwrap.indent(text, "    ")}


def main(argv: Sequence[str] | None = None) -> int:
    """Write both files; returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m synth.dashboard", description="Write the Grafana dashboard."
    )
    parser.add_argument(
        "--out", type=Path, default=Path("monitoring"), metavar="DIR", help="default: monitoring"
    )
    out = parser.parse_args(argv).out
    try:
        out.mkdir(parents=True, exist_ok=True)
        for name, text in files().items():
            (out / name).write_text(text)
    except OSError as error:
        print(f"synth: --out {out}: cannot be written ({error.strerror}); give a folder", file=sys.stderr)
        return 2
    print(f"synth: {' and '.join(files())} in {out}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
