"""Uses promtool to check which alerts fire when one Prometheus monitors several deployments."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from e2e.support.prometheus import NEEDS_APT, prometheus_binary
from kube_flask.synth.alerts import rules
from kube_flask.synth.settings.load import load

pytestmark = [pytest.mark.full, pytest.mark.status, NEEDS_APT]


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests need no cluster."""


PRIMARY, BACKUP = 'role{role="primary", pod="postgres-0"}', 'backup_age_seconds{type="any"}'
SERVES = 'serves_clients{through="pgpool"}'
XID, MULTIXACT = 'wraparound_age{counter="xid"}', 'wraparound_age{counter="multixact"}'
HEALTHY = {
    PRIMARY: 1,
    'role{role="primary", pod="postgres-1"}': 0,
    "confirming_standbys": 1,
    "pool_attached": 1,
    "pool_ready": 1,
    "pool_pooled_clients": 0,
    "replica_lag_bytes": 0,
    "login_seconds": 0,
    "damaged": 0,
    "checksum_failures_total": 3,
    "volume_free_bytes": 50,
    "volume_size_bytes": 100,
    "volume_at_max_size": 0,
    "pool_clients": 10,
    "pool_places": 200,
    "pool_pooled_places": 100,
    "pool_endpoints": 2,
    SERVES: 1,
    "commit_wait_seconds": 1,
    "connections": 20,
    "connections_limit": 100,
    "certificate_expires_seconds": 1_300_000,
    "archive_backlog": 0,
    "archive_broken": 0,
    BACKUP: 3600,
    "restore_untested_seconds": 86400,
    XID: 250_000_000,
    MULTIXACT: 450_000_000,
    'wraparound_warning_age{counter="xid"}': 1_173_741_824,
    'wraparound_warning_age{counter="multixact"}': 1_273_741_824,
    "prepared_transaction_age_seconds": 60,
    "collation_changed_databases": 0,
    "backup_volume_free_bytes": 26,
    "backup_volume_size_bytes": 100,
    "recovery_window_short": 0,
}
"""The series of a healthy deployment, without the prefix `kube_flask_`."""
SITE = ["backup.namespace=shared", "site.name=west", "site.first=east"]
STANDBY = {
    **{PRIMARY: 0, BACKUP: None, "confirming_standbys": 0, "pool_attached": 0, "pool_ready": 0},
    **{SERVES: 0, "pool_endpoints": 0},
    **{"site_standby": 1, "site_lag_seconds": 20, "site_archive_age_seconds": 610},
}
DEPLOYMENTS = (("kube-flask", ""), ("kube-flask", "shop"), ("web", ""))
"""The namespace and the name of each deployment."""


def series(values: dict[str, int | None], namespace: str, name: str) -> list[dict[str, str]]:
    ours = f'namespace="{namespace}"' + (f', name_prefix="{name}"' if name else "")
    parts = ((*metric.rstrip("}").partition("{"), value) for metric, value in values.items())
    return [
        {"series": f"kube_flask_{metric}{{{ours}, {labels}}}", "values": f"{value}x120"}
        for metric, _, labels, value in parts
        if value is not None
    ]


@pytest.mark.parametrize("troubled", DEPLOYMENTS[:2], ids=["unnamed", "named"])
@pytest.mark.parametrize(
    ("sets", "changed", "firing"),
    [
        ([], {}, []),
        ([], {PRIMARY: 0}, ["NoPrimary"]),
        ([], dict.fromkeys(HEALTHY), ["NoPrimary", "NoPooler", "NoBackup"]),
        ([], {name: None for name in HEALTHY if name.startswith("pool_")}, ["NoPooler"]),
        ([], {"pool_ready": 0}, ["NoPooler"]),
        ([], {'pool_ready{pod="second"}': 0}, []),
        ([], {'pool_ready{pod="second"}': 1}, ["PgBouncerDown"]),
        ([], {"confirming_standbys": 0}, ["WritesBlocked"]),
        (["postgres.nodes=5"], {}, ["WritesBlocked"]),
        ([], {"pool_attached": 0, "replica_lag_bytes": 2 * 10**9}, ["InstanceDown", "StandbyBehind"]),
        ([], {"login_seconds": 6, "damaged": 1}, ["SlowLogins", "InstanceDamaged"]),
        ([], {"volume_free_bytes": 10, "undone": 1}, ["VolumeAlmostFull", "SettingRefused"]),
        ([], {'volume_at_max_size{claim="data-postgres-1"}': 1}, ["VolumeAtMaxSize"]),
        ([], {'corrupt{relation="shop.public.orders"}': 1}, ["DataCorruption"]),
        ([], {'blocked{kind="rollout", target="postgres-2"}': 1}, ["Blocked"]),
        ([], {'identity_unconfirmed{standing="undecided"}': 1}, ["IdentityUnconfirmed"]),
        ([], {"pool_clients": 170}, ["PoolersFull"]),
        ([], {"pool_pooled_clients": 81}, ["PoolersFull"]),
        ([], {"connections": 81}, ["ConnectionsAlmostFull"]),
        ([], {SERVES: 0}, ["ClientsLockedOut"]),
        ([], {"pool_endpoints": 0}, ["ClientsLockedOut"]),
        (["postgres.nodes=1"], {"confirming_standbys": 0}, []),
        (["postgres.nodes=1"], {"confirming_standbys": 0, "commit_wait_seconds": 10}, ["WritesBlocked"]),
        ([], {"certificate_expires_seconds": 1_200_000}, ["CertificateExpires"]),
        (["tls.valid_min=1440"], {"certificate_expires_seconds": 43_000}, []),
        ([], {"archive_backlog": 17, "archive_broken": 1}, ["ArchiveBacklog", "ArchiveBroken"]),
        ([], {BACKUP: 200_000}, ["NoBackup"]),
        ([], {BACKUP: None}, ["NoBackup"]),
        (["backup.every_h=168"], {BACKUP: 200_000}, []),
        ([], {"restore_untested_seconds": 15 * 86400}, ["RestoreNotTested"]),
        (["backup.test_every_d=0"], {"restore_untested_seconds": 15 * 86400}, []),
        (["backup.kind=none"], {BACKUP: None}, []),
        ([], {XID: 1_200_000_000}, ["WraparoundApproaching"]),
        ([], {MULTIXACT: 1_200_000_000}, []),
        ([], {MULTIXACT: 1_300_000_000}, ["WraparoundApproaching"]),
        ([], {"prepared_transaction_age_seconds": 901}, ["PreparedTransactionOld"]),
        ([], {'collation_changed_databases{pod="postgres-1"}': 1}, ["CollationChanged"]),
        ([], {"backup_volume_free_bytes": 24}, ["BackupVolumeAlmostFull"]),
        ([], {"backup_volume_free_bytes": None, "backup_volume_size_bytes": None}, []),
        ([], {"recovery_window_short": 1}, ["RecoveryWindowShort"]),
        (SITE, STANDBY, []),
        (
            SITE,
            {**STANDBY, "site_standby": 0},
            ["NoPrimary", "NoPooler", "ClientsLockedOut", "WritesBlocked", "InstanceDown", "NoBackup"],
        ),
        (SITE, {**STANDBY, "site_standby": None, 'site_standby{site_name="west"}': 1}, []),
        (SITE, {PRIMARY: 0, 'site_standby{site_name="east"}': 1}, ["NoPrimary"]),
        (SITE, {**STANDBY, "site_lag_seconds": 400}, ["SiteBehind"]),
        (SITE, {**STANDBY, "site_archive_age_seconds": 1300}, ["SiteArchiveStopped"]),
    ],
)
def test_alerts_fire_only_for_the_deployment_in_trouble(
    troubled: tuple[str, str],
    sets: list[str],
    changed: dict[str, int | None],
    firing: list[str],
    tmp_path: Path,
) -> None:
    files, given = [], []
    for namespace, name in DEPLOYMENTS:
        is_troubled = (namespace, name) == troubled
        own = ["backup.kind=volume", f"namespace={namespace}", f"name={name}", *(sets if is_troubled else ())]
        files.append(f"{namespace}-{name}.yml")
        (tmp_path / files[-1]).write_text(json.dumps(rules(load(sets=own))))
        given += series({**HEALTHY, **(changed if is_troubled else {})}, namespace, name)
    labels = f'namespace="{troubled[0]}"' + (f', name_prefix="{troubled[1]}"' if troubled[1] else "")
    check = {
        "expr": 'group by (alertname, namespace, name_prefix) (ALERTS{alertstate="firing"})',
        "eval_time": "2h",
        "exp_samples": [{"labels": f'{{alertname="{one}", {labels}}}', "value": 1} for one in firing],
    }
    tests = [{"interval": "1m", "input_series": given, "promql_expr_test": [check]}]
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": files, "tests": tests}))
    tool = prometheus_binary().with_name("promtool")
    done = subprocess.run(
        [tool, "test", "rules", tmp_path / "tests.yml"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
