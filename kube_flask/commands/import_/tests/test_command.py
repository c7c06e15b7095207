"""`kube-flask import` writes a file only if it is valid, and replaces none unasked."""

from pathlib import Path

import pytest
import yaml

from kube_flask.__main__ import main
from kube_flask.commands.import_ import command
from kube_flask.synth.settings.load import load

NAMES = ("--release", "old", "-n", "web")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("values.yaml").write_text("postgresql: {replicaCount: 5}")


@pytest.fixture
def without_manifests(monkeypatch):
    monkeypatch.setattr(command, "write", lambda *arguments: [])


@pytest.mark.usefixtures("without_manifests")
def test_an_existing_file_is_replaced_only_with_force(capsys):
    Path("my.yaml").write_text("mine")
    assert main(["import", "values.yaml"]) == 2
    assert "my.yaml exists" in capsys.readouterr().err
    assert main(["import", "missing.yaml", "--force"]) == 2
    assert Path("my.yaml").read_text() == "mine"
    assert main(["import", "values.yaml", "--force", *NAMES]) == 0
    assert load(file=Path("my.yaml")).postgres.nodes == 5
    assert "postgresql.replicaCount -> postgres.nodes: 5" in capsys.readouterr().out


@pytest.mark.usefixtures("without_manifests")
def test_stdout_has_only_the_settings(capsys):
    assert main(["import", "values.yaml", "--out", "-"]) == 0
    printed = capsys.readouterr()
    assert yaml.safe_load(printed.out)["postgres"] == {"nodes": 5}
    assert "Next steps" in printed.err
    assert not Path("my.yaml").exists()


@pytest.mark.parametrize("arguments", [[], ["--check"], ["--chart", "."]])
def test_it_needs_either_a_file_or_a_cluster(arguments):
    with pytest.raises(SystemExit, match="2"):
        main(["import", *arguments])


@pytest.mark.full
def test_a_patch_that_synth_refuses_is_left_out(capsys):
    Path("values.yaml").write_text("""
    postgresql: {nodeAffinityPreset: {type: hard, key: disk, values: [ssd]}}
    pgpool: {replicaCount: 2, affinity: {nodeAffinity: {misspelt: true}}}
    """)
    assert main(["import", "values.yaml", *NAMES]) == 0
    assert list(load(file=Path("my.yaml")).patches) == ["StatefulSet/postgres"]
    assert "pgpool.affinity.nodeAffinity: " in capsys.readouterr().out.partition("Unsupported:")[2]


@pytest.mark.usefixtures("without_manifests")
def test_the_charts_version_selects_the_secrets_keys(capsys):
    assert main(["import", "values.yaml", "--out", "-", "--chart-version", "9.4", *NAMES]) == 0
    assert yaml.safe_load(capsys.readouterr().out)["move"]["secret_key"] == "postgresql-password"
    with pytest.raises(SystemExit, match="2"):
        main(["import", "values.yaml", "--chart-version", "latest"])
