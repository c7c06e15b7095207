"""Uses promtool to check which of the manual's alerts fire when one Prometheus monitors two platforms."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from e2e.test_monitoring import RULES, program

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests need no cluster."""


PRIMARY, STANDBY, POOL = (
    'kube_flask_role{{namespace="{}", pod="postgres-0", role="primary"}} 1',
    'kube_flask_role{{namespace="{}", pod="postgres-1", role="primary"}} 0',
    'kube_flask_pool_places{{namespace="{}"}} 200',
)
ARCHIVES, FRESH, OLD = (
    'kube_flask_archive_backlog{{namespace="{}"}} 0',
    'kube_flask_backup_age_seconds{{namespace="{}", type="any"}} 3600',
    'kube_flask_backup_age_seconds{{namespace="{}", type="any"}} 999999',
)
LASTS, ENDS = (
    'kube_flask_certificate_expires_seconds{{namespace="{}", pod="postgres-0"}} 1300000',
    'kube_flask_certificate_expires_seconds{{namespace="{}", pod="postgres-1"}} 1200000',
)
WELL = (PRIMARY, STANDBY, POOL, ARCHIVES, FRESH, LASTS)
OURS, OTHER = "kube-flask", "web"


@pytest.mark.parametrize(
    ("ours", "other", "rings"),
    [
        (WELL, (), {}),
        (WELL, WELL, {}),
        # The other platform has backups disabled.
        (WELL, (PRIMARY, POOL), {}),
        # Only the primary exports backup metrics.
        ((STANDBY, POOL), WELL, {"NoPrimary": {OURS}, "NoBackup": {OURS}}),
        ((POOL,), WELL, {"NoPrimary": {OURS}, "NoBackup": {OURS}}),
        (WELL, (STANDBY, POOL), {"NoPrimary": {OTHER}}),
        (WELL, (POOL,), {"NoPrimary": {OTHER}}),
        ((), WELL, {"NoPrimary": {OURS}, "NoBackup": {OURS}}),
        ((PRIMARY, ARCHIVES, OLD), WELL, {"NoBackup": {OURS}}),
        ((PRIMARY, ARCHIVES), WELL, {"NoBackup": {OURS}}),
        (WELL, (PRIMARY, ARCHIVES, OLD), {"NoBackup": {OTHER}}),
        (WELL, (*WELL, ENDS), {"CertificateExpires": {OTHER}}),
    ],
)
def test_alerts_fire_separately_for_each_platform(
    ours: tuple[str, ...], other: tuple[str, ...], rings: dict[str, set[str]], tmp_path: Path
) -> None:
    series = [
        one.format(name).rsplit(" ", 1) for name, told in ((OURS, ours), (OTHER, other)) for one in told
    ]
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": f"{name}", "values": f"{value}x120"} for name, value in series],
            "alert_rule_test": [
                {
                    "eval_time": "2h",
                    "alertname": rule["alert"],
                    "exp_alerts": [
                        {
                            "exp_labels": {"namespace": name, **rule["labels"]},
                            "exp_annotations": rule["annotations"],
                        }
                        for name in rings.get(rule["alert"], ())
                    ],
                }
                for group in RULES["groups"]
                for rule in group["rules"]
                if rule["alert"] in ("NoPrimary", "NoBackup", "CertificateExpires")
            ],
        }
    ]
    (tmp_path / "rules.yml").write_text(json.dumps(RULES))
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
    tool = program().with_name("promtool")
    done = subprocess.run(
        [tool, "test", "rules", tmp_path / "tests.yml"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
