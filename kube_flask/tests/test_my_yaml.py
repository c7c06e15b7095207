"""`kube-flask init`, and which settings each command reads. No test here reaches a cluster or Docker."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import kube_flask.synth.__main__ as synth_command
from kube_flask.__main__ import main
from kube_flask.base.shell import StepFailed
from kube_flask.offline import sources
from kube_flask.synth.constructs.chart_settings import settings_for_chart
from kube_flask.synth.settings import RELEASE, published_images
from kube_flask.synth.settings.load import load
from kube_flask.synth.toolchain import prepare

ROOT = Path(__file__).parents[2]
MY = Path("my.yaml")
PUBLISHED = {"images.registry": "pub.example/kf", "images.tag.postgres": f"{RELEASE}@sha256:{'1' * 64}"}


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))


@pytest.fixture
def written(monkeypatch):
    """The settings for which synth would write manifests."""
    found = []
    monkeypatch.setattr(synth_command, "write", lambda settings, out: found.append(settings) or [])
    return found


@pytest.fixture
def files(monkeypatch):
    """The settings files from which `up` and `images` would build."""
    found = []

    def stop(settings):
        found.extend(file.name for file in settings.files)
        raise StepFailed("stopped before the first step")

    monkeypatch.setattr(sources, "choose", stop)
    return found


@pytest.fixture
def release(tmp_path, monkeypatch):
    monkeypatch.setattr(published_images, "FILE", tmp_path / "published.json")
    published_images.FILE.write_text(json.dumps(PUBLISHED))


def test_init_writes_settings_that_are_valid_with_and_without_their_examples():
    assert main(["init"]) == 0
    warnings = []
    settings = load(file=MY, say=warnings.append)
    assert (warnings, list(settings.databases), settings.todo.enabled) == ([], ["app"], False)
    text = MY.read_text()
    for example in ("images", "class_name", "backup", "postgres", "pgpool"):
        assert f"# {example}: " in text
        text = text.replace(f"# {example}: ", f"{example}: ")
    MY.write_text(text)
    changed = load(file=MY)
    assert changed.images.pull_secret == "registry-login"
    assert (settings.pgpool.node_local, changed.pgpool.node_local) == (False, True)


def test_init_keeps_existing_files(capsys):
    MY.write_text("mine")
    assert main(["init"]) == 0
    assert (MY.read_text(), Path("cdk8s.yaml").exists()) == ("mine", True)
    assert "kept the existing my.yaml" in capsys.readouterr().out


@pytest.mark.install
def test_cdk8s_synth_works_after_init_and_keeps_dist_if_it_fails(tmp_path):
    main(["init"])
    (tmp_path / "kube-flask").write_text(
        f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -m kube_flask "$@"\n'
    )
    (tmp_path / "kube-flask").chmod(0o755)
    prepare(toolchain := {})
    command = [toolchain["JSII_NODE"], ROOT / "node_modules/.bin/cdk8s", "synth", "--no-check-upgrade"]
    environment = os.environ | {"PATH": f"{tmp_path}:{os.defpath}"}
    subprocess.run(command, env=environment, check=True)
    before = {path: path.read_text() for path in Path("dist").iterdir()}
    assert "db-app" in "".join(before.values())
    MY.write_text("postgres: {node: 5}")
    assert subprocess.run(command, env=environment, check=False).returncode != 0
    assert {path: path.read_text() for path in Path("dist").iterdir()} == before


@pytest.mark.parametrize(
    ("words", "namespace"),
    [
        ([], "shop"),
        (["--set=postgres.nodes=5"], "shop"),
        (["--preset=kind"], "kube-flask"),
        (["--settings=b"], "b"),
    ],
)
def test_synth_reads_my_yaml_unless_an_option_names_other_settings(written, capsys, words, namespace):
    MY.write_text("namespace: shop")
    Path("b").write_text("namespace: b")
    assert main(["synth", *words]) == 0
    assert written[0].namespace == namespace
    assert ("synth: using the settings in my.yaml" in capsys.readouterr().err) is (namespace == "shop")


def test_synth_reports_a_missing_my_yaml_and_refuses_a_broken_link(written, capsys):
    assert main(["synth"]) == 0
    assert "no my.yaml found" in capsys.readouterr().err
    MY.symlink_to("gone")
    assert main(["synth"]) == 2


def test_the_cdk8s_app_that_make_runs_ignores_my_yaml(written):
    MY.write_text("namespace: shop")
    assert synth_command.main([]) == 0
    assert written[0].namespace == "kube-flask"


@pytest.mark.parametrize("target", ["up", "images", "status"])
def test_make_names_a_preset_so_that_my_yaml_is_not_read(target):
    assert f"-m kube_flask {target} --preset kind" in (ROOT / "Makefile").read_text()


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("up", ["my.yaml"]),
        ("images", ["my.yaml"]),
        ("up --preset kind", []),
        ("images --preset kind", []),
        ("images --settings b", ["b"]),
    ],
)
def test_up_and_images_read_my_yaml_unless_an_option_names_other_settings(files, capsys, command, expected):
    for file in (MY, Path("b")):
        file.write_text("timing: safe")
    main(command.split())
    assert "stopped before the first step" in capsys.readouterr().err
    assert files == expected


@pytest.mark.parametrize(
    ("text", "words", "message"),
    [
        ("images: {registry: a}", [], "choose a cluster with --context"),
        ("images: {registry: a}", ["--context="], "there is no context ; available: current, second"),
        ("images: {registry: a}", ["--context=other"], "there is no context other"),
        (None, ["--context=current"], "there is no my.yaml"),
        ("namespace: a", ["--context=current"], "images.registry is not set"),
        ("postgres: {node: 5}", ["--context=current"], "postgres.node is not a setting"),
    ],
)
def test_deploy_never_guesses_the_context_or_the_settings(text, words, message, capsys):
    config = {
        "contexts": [{"name": name, "context": {"cluster": name}} for name in ("current", "second")],
        "current-context": "current",
    }
    Path("kubeconfig").write_text(json.dumps(config))
    if text:
        MY.write_text(text)
    assert main(["deploy", *words]) != 0
    assert message in capsys.readouterr().err
    assert not Path("dist").exists()


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize(
    ("sets", "is_published"),
    [
        ([], True),
        (["images.pull_secret=login"], True),
        (["images.registry=corp.example"], False),
        (["images.tag.pgpool=mine"], False),
        (["images.pull_policy=Never"], False),
        (["postgres.version=18"], False),
        (["postgres.packages=postgresql-17-cron"], False),
    ],
)
def test_a_release_uses_its_images_unless_the_settings_need_others(written, capsys, sets, is_published):
    main(["init"])
    assert main(["synth", *(f"--set={one}" for one in sets)]) == 0
    image = written[0].image("postgres")
    assert ("pub.example" in image, "@sha256" in image) == (is_published, is_published)
    assert "pull_secret has no effect" not in capsys.readouterr().err


@pytest.mark.usefixtures("release")
def test_the_library_uses_a_releases_images_too():
    main(["init"])
    given = MY, {"todo": {"enabled": False}}, {"images": {"registry": "corp.example"}}
    registries = [settings_for_chart(source, None).images.registry for source in given]
    assert registries == ["pub.example/kf", "pub.example/kf", "corp.example"]
