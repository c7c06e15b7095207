"""`kube-flask init`, and which settings each command reads. No test here reaches a cluster or Docker."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import kube_flask.cluster_commands as cluster_command
import kube_flask.synth.__main__ as synth_command
from kube_flask.__main__ import main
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
    monkeypatch.setattr("sys.path", list(sys.path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))


@pytest.fixture
def written(monkeypatch):
    """The settings for which synth would write manifests."""
    found = []
    monkeypatch.setattr(synth_command, "write", lambda settings, out: found.append(settings) or [])
    return found


@pytest.fixture
def options(monkeypatch):
    """The options with which a cluster command would run."""
    found = []
    for name in ("_run", "_run_on_gke"):
        monkeypatch.setattr(cluster_command, name, lambda args, console: found.append(args) or 0)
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


def test_the_modules_that_make_runs_ignore_my_yaml(written, options):
    MY.write_text("namespace: shop")
    assert (synth_command.main([]), cluster_command.main(["up"]), cluster_command.main(["rotate"])) == (
        0,
        0,
        0,
    )
    assert (written[0].namespace, options[0].settings, options[1].namespace) == ("kube-flask", [], None)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("up", {"settings": [MY]}),
        ("images", {"settings": [MY]}),
        ("deploy --context c", {"settings": [MY]}),
        ("up --preset kind", {"settings": []}),
        ("up --on gke", {"settings": []}),
        ("images --settings b", {"settings": [Path("b")]}),
        ("rotate", {"namespace": "shop", "name": "a"}),
        ("grow 20Gi", {"namespace": "shop", "name": "a"}),
        ("restore --database a --at latest", {"namespace": "shop", "name": "a"}),
        ("status", {"namespace": "shop", "name": "a"}),
        ("status --preset single-node", {"namespace": None}),
        ("rotate --namespace b", {"namespace": "b", "name": None}),
        ("rotate --name b", {"namespace": None, "name": "b"}),
    ],
)
def test_cluster_commands_read_my_yaml(options, capsys, command, expected):
    MY.write_text("{namespace: shop, name: a, misspelt: 1}")
    main(command.split())
    assert expected.items() <= vars(options[0]).items()
    assert ("using the" in capsys.readouterr().err) is (
        [MY] in expected.values() or "shop" in expected.values()
    )


def test_status_still_shows_the_kind_cluster_if_there_is_one(options):
    MY.write_text("namespace: shop")
    Path("cache/kube-flask").mkdir(parents=True)
    Path("cache/kube-flask/kubeconfig").touch()
    main(["status"])
    main(["status", "--context", "c"])
    assert [args.namespace for args in options] == [None, "shop"]


@pytest.mark.parametrize("text", ["namespace: [", "namespace: [a]", "namespace: ''"])
def test_an_unreadable_namespace_is_not_guessed(options, text):
    MY.write_text(text)
    with pytest.raises(SystemExit, match="pass --namespace"):
        main(["rotate"])


@pytest.mark.parametrize(
    ("text", "words", "message"),
    [
        ("images: {registry: a}", [], "2"),
        ("images: {registry: a}", ["--context="], "there is no context ; available: only"),
        ("images: {registry: a}", ["--context=other"], "there is no context other"),
        (None, ["--context=only"], "there is no my.yaml"),
        ("namespace: a", ["--context=only"], "images.registry is not set"),
        ("postgres: {node: 5}", ["--context=only"], "postgres.node is not a setting"),
    ],
)
def test_deploy_never_guesses_the_context_or_the_settings(text, words, message):
    config = {"contexts": [{"name": "only", "context": {"cluster": "c"}}], "current-context": "only"}
    Path("kubeconfig").write_text(json.dumps(config))
    if text:
        MY.write_text(text)
    with pytest.raises(SystemExit, match=message):
        main(["deploy", *words])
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
    sources = MY, {"todo": {"enabled": False}}, {"images": {"registry": "corp.example"}}
    registries = [settings_for_chart(source, None).images.registry for source in sources]
    assert registries == ["pub.example/kf", "pub.example/kf", "corp.example"]
