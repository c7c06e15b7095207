"""`ha status` shows each image's minor version and packages, and warns of old ones without failing."""

import io
import os
from datetime import UTC, date, datetime
from pathlib import Path

import pytest
from rich.console import Console

from ha.base import image
from ha.commands.image_age import image_lines, old_package_warnings
from ha.commands.status import Report, render
from ha.status.model import InstanceStatus

BOTH = {"17": "17.12", "18": "18.7"}


def agent(name, day, versions=BOTH, **more):
    return {"name": name, "image": {"packages_downloaded": day, "postgresql": versions}, **more}


def test_each_image_has_a_line_with_the_version_that_runs():
    agents = [
        agent("postgres-0", "2027-01-05", major=17),
        agent("postgres-1", "2026-12-01", {"17": "17.11"}, major=17),
        agent("postgres-2", "2027-01-05", major=17),
        {"name": "postgres-3", "major": 17},
        {"name": "postgres-4", "error": "connection refused"},
        agent("pgpool-a", "2027-01-05", {}),
    ]
    assert image_lines([*map(InstanceStatus.parse, agents)]) == [
        "image of postgres-0, postgres-2: PostgreSQL 17.12, packages downloaded on 2027-01-05",
        "image of postgres-1: PostgreSQL 17.11, packages downloaded on 2026-12-01",
        "image of pgpool-a: packages downloaded on 2027-01-05",
    ]


@pytest.mark.parametrize(
    ("today", "expected"),
    [
        ("2026-12-01", []),
        ("2027-04-01", []),
        ("2027-04-02", ["the packages of a are up to 91 days old"]),
        ("2027-05-03", ["the packages of a, b are up to 122 days old"]),
    ],
)
def test_the_warning_begins_after_90_days(today, expected):
    agents = [agent("a", "2027-01-01"), agent("b", "2027-02-01"), {"name": "outside an image"}]
    found = old_package_warnings([*map(InstanceStatus.parse, agents)], date.fromisoformat(today))
    assert [one.partition(", and may")[0] for one in found] == expected


def test_old_packages_leave_the_cluster_healthy():
    report = Report((agent("postgres-0", "2020-01-01", major=18),), (agent("pgpool-a", "2020-01-01"),), ())
    out = io.StringIO()
    render(report, "db", Console(file=out, width=200))
    assert "image of postgres-0: PostgreSQL 18.7, packages downloaded on 2020-01-01" in out.getvalue()
    assert "! the packages of postgres-0, pgpool-a are up to" in out.getvalue()
    assert report.to_json()["healthy"]


def test_the_agent_reads_the_day_and_each_version_that_runs(tmp_path, monkeypatch):
    file = tmp_path / "written"
    monkeypatch.setattr(image, "WRITTEN_AT_DOWNLOAD", file)
    monkeypatch.setattr(image, "POSTGRESQL", tmp_path)
    assert image.image_contents.__wrapped__() == {}
    file.touch()
    os.utime(file, (0, datetime(2026, 10, 3, 23, 59, tzinfo=UTC).timestamp()))
    for major, script in (("17", "echo 'postgres (PostgreSQL) 17.12 (Debian 17.12-1)'"), ("18", "exit 1")):
        server = tmp_path / major / "bin" / "postgres"
        server.parent.mkdir(parents=True)
        server.write_text(f"#!/bin/sh\n{script}\n")
        server.chmod(0o755)
    assert image.image_contents.__wrapped__() == agent("", "2026-10-03", {"17": "17.12"})["image"]


def test_the_dockerfile_writes_the_file_in_the_layer_that_upgrades_the_packages():
    lines = (Path(__file__).parents[3] / "Dockerfile").read_text().replace("\\\n", "").splitlines()
    [layer] = [one for one in lines if one.startswith("RUN") and str(image.WRITTEN_AT_DOWNLOAD) in one]
    assert "apt-get upgrade" in layer
