"""The Prometheus alerting rules of one deployment, with thresholds that follow its settings."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from typing import Any, Literal

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.monitoring import NAME_LABEL

__all__ = ["RUNBOOKS", "rules"]

METRIC = re.compile(r"\b(kube_flask_\w+)(?:\{([^}]*)\})?")
RUNBOOKS = "docs/how-to/troubleshooting.md"
STATUS, SESSIONS = "kube-flask status {options}", "kube-flask sessions {options}"
BACKUPS = "kube-flask backups {options}"
HA = "kubectl -n {namespace} exec sts/{postgres} -c postgres -- ha"
"""For a person on call who lacks `kube-flask`. For a StatefulSet, kubectl prefers a pod that is ready."""
CERTIFICATE = (
    "kubectl -n {namespace} get secret {tls_secret} -o jsonpath='{{.data.tls\\.crt}}' | base64 -d"
    " | openssl x509 -noout -enddate"
)
HOUR_S, DAY_S = 3600, 86400
NEED_A_PRIMARY = ("NoPrimary", "NoPooler", "ClientsLockedOut", "WritesBlocked", "InstanceDown", "NoBackup")
"""The alerts that a healthy standby site would raise."""


@dataclass(frozen=True)
class Alert:
    """One alerting rule. `rules` adds the deployment's label matchers to every metric in `expr`."""

    name: str
    expr: str
    pending: str
    severity: Literal["warning", "critical"]
    summary: str
    command: str = STATUS
    """The first command of the runbook, with the placeholders of `_complete`."""


def rules(settings: Settings) -> dict[str, Any]:
    """Return the content of a Prometheus rules file, which is also the `spec` of a PrometheusRule."""
    groups = {
        "database": [*_availability(settings), *_upkeep(settings), *_early_warnings()],
        "backups": _backups(settings),
        "site": _site(settings),
    }
    return {
        "groups": [
            {"name": name, "rules": [_rule(alert, settings) for alert in alerts]}
            for name, alerts in groups.items()
            if alerts
        ]
    }


def _rule(alert: Alert, settings: Settings) -> dict[str, Any]:
    # An empty name matches the series that lack the label.
    ours = f'namespace="{settings.namespace}", {NAME_LABEL}="{settings.name}"'
    expr = alert.expr
    if settings.site.name and alert.name in NEED_A_PRIMARY:
        # One Prometheus may have both sites under the same labels. Agents of older releases do not name their site.
        expr = f'({expr}) unless on () kube_flask_site_standby{{site_name=~"{settings.site.name}|"}} == 1'
    expr = METRIC.sub(lambda metric: f"{metric[1]}{{{', '.join(filter(None, (ours, metric[2])))}}}", expr)
    # Aggregations and absent() drop these labels, and Alertmanager needs them to tell deployments apart.
    labels = {"severity": alert.severity, "namespace": settings.namespace, NAME_LABEL: settings.name}
    return {
        "alert": alert.name,
        "expr": expr,
        **({"for": alert.pending} if alert.pending else {}),
        "labels": {name: value for name, value in labels.items() if value},
        "annotations": _annotations(alert, settings),
    }


def _annotations(alert: Alert, settings: Settings) -> dict[str, str]:
    """Return the alert's texts. The manual has no public address, so there is a link only if the user gives one."""
    description = f"The next steps are under {alert.name} in kube-flask's {RUNBOOKS}."
    if alert.command.startswith("kube-flask"):
        description += f" Without the kube-flask command, run `{_complete(f'{HA} status', settings)}`"
    url = settings.monitoring.runbook_url
    return {
        "summary": f"{alert.summary}. Run `{_complete(alert.command, settings)}`",
        "description": description,
        **({"runbook_url": f"{url}#{alert.name.lower()}"} if url else {}),
    }


def _complete(command: str, settings: Settings) -> str:
    """Return the command for this installation."""
    return command.format(
        # Without options, `kube-flask status` checks the kind cluster, or the installation of some ./my.yaml.
        options=f"--namespace {settings.namespace} --name {shlex.quote(settings.name)}",
        namespace=settings.namespace,
        postgres=settings.named("postgres"),
        tls_secret=settings.tls_secret,
    )


def _availability(settings: Settings) -> list[Alert]:
    return [
        Alert(
            "NoPrimary",
            'absent(kube_flask_role{role="primary"} == 1)',
            "1m",
            "critical",
            "There is no primary, so writes fail, or Prometheus cannot scrape it",
        ),
        Alert(
            "NoPooler",
            "absent(kube_flask_pool_ready == 1)",
            "1m",
            "critical",
            "No pooler pod serves clients, or Prometheus cannot scrape one",
        ),
        Alert(
            "PgBouncerDown",
            # The agent omits the number of clients while it cannot query PgBouncer.
            "kube_flask_pool_ready == 1 unless kube_flask_pool_pooled_clients",
            "1m",
            "critical",
            "PgBouncer in {{ $labels.pod }} does not answer, although the pod gets clients",
        ),
        Alert(
            "ClientsLockedOut",
            "kube_flask_serves_clients == 0 or max(kube_flask_pool_endpoints) == 0",
            "1m",
            "critical",
            "New clients cannot log in or write",
        ),
        Alert(
            "WritesBlocked",
            f"max(kube_flask_confirming_standbys) < {settings.sync_standbys} "
            "or max(kube_flask_commit_wait_seconds) >= 10",
            "1m",
            "critical",
            "Commits are blocked: too few standbys acknowledge writes, or a disk is stalled",
        ),
        Alert(
            "InstanceDown",
            "max by (node) (kube_flask_pool_attached) == 0",
            "10m",
            "warning",
            "{{ $labels.node }} is down or detached; another failure may stop writes",
        ),
        Alert(
            "StandbyBehind",
            "kube_flask_replica_lag_bytes > 1e9",
            "5m",
            "warning",
            "{{ $labels.node }} has more than 1 GB of WAL to replay",
        ),
        Alert(
            "SlowLogins",
            "kube_flask_login_seconds > 5",
            "1m",
            "warning",
            "New logins at {{ $labels.pod }} take more than 5 s",
        ),
        Alert(
            "InstanceDamaged",
            "kube_flask_damaged == 1",
            "1m",
            "critical",
            "{{ $labels.pod }} cannot open its databases",
        ),
        Alert(
            "DataCorruption",
            "kube_flask_corrupt == 1",
            "",
            "critical",
            "{{ $labels.pod }} has corrupt pages in {{ $labels.relation }}",
        ),
        Alert(
            "ChecksumFailures",
            "increase(kube_flask_checksum_failures_total[15m]) > 0",
            "",
            "warning",
            "PostgreSQL in {{ $labels.pod }} has read a page with a wrong checksum",
        ),
    ]


def _upkeep(settings: Settings) -> list[Alert]:
    # kube-flask renews its own certificate after half of the validity, so a quarter means that renewals have failed.
    expires_s = 14 * DAY_S if settings.tls.secret else min(14 * DAY_S, settings.tls.valid_min * 60 // 4)
    return [
        Alert(
            "VolumeAlmostFull",
            "kube_flask_volume_free_bytes < 0.15 * kube_flask_volume_size_bytes",
            "5m",
            "warning",
            "Less than 15 % of the volume of {{ $labels.pod }} is free",
        ),
        Alert(
            "VolumeAtMaxSize",
            "max by (claim) (kube_flask_volume_at_max_size) == 1",
            "1m",
            "warning",
            "{{ $labels.claim }} must grow, and has reached its max_size",
        ),
        Alert("SettingRefused", "kube_flask_undone == 1", "5m", "warning", "{{ $labels.what }}"),
        Alert(
            "Blocked",
            "max by (kind, target) (kube_flask_blocked) == 1",
            # A failed node's pods are replaced sooner, and EKS gives up a drain after 15 minutes.
            "10m",
            "warning",
            "{{ $labels.target }} holds up rollouts or drains ({{ $labels.kind }})",
        ),
        Alert(
            "IdentityUnconfirmed",
            "max by (standing) (kube_flask_identity_unconfirmed) == 1",
            "10m",
            "warning",
            "This installation may be a copy of another ({{ $labels.standing }}), and restore.purpose is not set",
        ),
        Alert(
            "PoolersFull",
            "kube_flask_pool_clients > 0.8 * kube_flask_pool_places "
            "or kube_flask_pool_pooled_clients > 0.8 * kube_flask_pool_pooled_places",
            "5m",
            "warning",
            "A pooler in {{ $labels.pod }} has more than 80 % of its clients",
            SESSIONS,
        ),
        Alert(
            "ConnectionsAlmostFull",
            "max(kube_flask_connections / kube_flask_connections_limit) > 0.8",
            "5m",
            "warning",
            "More than 80 % of the primary's connections are in use",
            SESSIONS,
        ),
        Alert(
            "CertificateExpires",
            f"min(kube_flask_certificate_expires_seconds) < {expires_s}",
            "",
            "warning",
            "A TLS certificate expires soon",
            CERTIFICATE,
        ),
    ]


def _early_warnings() -> list[Alert]:
    return [
        Alert(
            "WraparoundApproaching",
            "max by (counter) (kube_flask_wraparound_age - kube_flask_wraparound_warning_age) > 0",
            "5m",
            "critical",
            "Writes will stop unless VACUUM lowers the {{ $labels.counter }} age",
        ),
        Alert(
            "PreparedTransactionOld",
            "max(kube_flask_prepared_transaction_age_seconds) > 900",
            "",
            "warning",
            "A transaction has been prepared for over 15 minutes",
        ),
        Alert(
            "CollationChanged",
            "max(kube_flask_collation_changed_databases) > 0",
            "5m",
            "warning",
            "A collation version has changed, so indexes may miss rows",
        ),
    ]


def _backups(settings: Settings) -> list[Alert]:
    backup = settings.backup
    if not backup.is_written:
        return []
    untested = Alert(
        "RestoreNotTested",
        f"max(kube_flask_restore_untested_seconds) > {2 * backup.test_every_d * DAY_S}",
        "",
        "warning",
        f"No restore test has passed in {2 * backup.test_every_d} days",
        "kube-flask restore --test {options}",
    )
    return [
        Alert(
            "ArchiveBacklog",
            "max(kube_flask_archive_backlog) > 16",
            "15m",
            "warning",
            "WAL archiving is behind, and unarchived WAL is using disk space",
        ),
        Alert(
            "ArchiveBroken",
            "max(kube_flask_archive_broken) == 1",
            "5m",
            "critical",
            "WAL is missing in the archive: writes since the gap cannot be restored until the next backup completes",
            BACKUPS,
        ),
        Alert(
            "NoBackup",
            f'absent(kube_flask_backup_age_seconds{{type="any"}} < {2 * backup.every_h * HOUR_S})',
            "1h",
            "critical",
            f"No backup has completed in {2 * backup.every_h} hours",
        ),
        Alert(
            "BackupVolumeAlmostFull",
            "min(kube_flask_backup_volume_free_bytes / kube_flask_backup_volume_size_bytes) < 0.25",
            # Each full backup takes space until the expiry that follows it.
            "1h",
            "warning",
            "Less than 25 % of the backup volume is free",
        ),
        Alert(
            "RecoveryWindowShort",
            "max(kube_flask_recovery_window_short) == 1",
            "1h",
            "warning",
            f"Point-in-time recovery does not cover the last {backup.keep_d} days",
            BACKUPS,
        ),
        *([untested] if backup.test_every_d else []),
    ]


def _site(settings: Settings) -> list[Alert]:
    if not settings.site.name:
        return []
    # An idle primary archives a segment every 10 minutes.
    stopped_s = 2 * max(settings.backup.lose_at_most_s, 600)
    return [
        Alert(
            "SiteBehind",
            "kube_flask_site_lag_seconds > 300",
            "5m",
            "warning",
            "{{ $labels.pod }} does not keep up with the active site, which delays a takeover",
        ),
        Alert(
            "SiteArchiveStopped",
            f"min(kube_flask_site_archive_age_seconds) > {stopped_s}",
            "1m",
            "critical",
            f"No WAL has arrived from the active site in {stopped_s // 60} minutes",
            "kube-flask site status --namespace {namespace}",
        ),
    ]
