"""The package as a new user gets it: built, installed into an empty environment, and run in an empty directory."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import yaml

from kube_flask.base.settings import default_settings
from kube_flask.images import builder
from kube_flask.offline import gobuild
from kube_flask.offline.sources import Source

pytestmark = pytest.mark.install

ROOT = Path(__file__).parents[2]
FOLDERS = ("app", "chaos", "ha", "synth")
LINKS = ("kube_flask/chaos", "kube_flask/synth")
IGNORED = (
    "app/local.sqlite3",
    "ha/__pycache__/old.pyc",
    ".venv/password",
    "build/lib/app.py",
    "chaos/by-info",
)
HISTORY = ROOT / "chaos/checkers/tests/histories/good.jsonl"
UNTRACKED = "synth/password.txt"
DIGESTS = {
    name: hashlib.sha256(f"build/{name}.json".encode()).hexdigest() for name in ("todo", "postgres", "pgpool")
}
"""The fake docker gives each image its own digest: that of the name of its metadata file."""
DOCKER = """\
#!/bin/bash
echo "$*" >> "$(dirname "$0")/log"
while [ $# -gt 0 ]; do
  [ "$1" = --metadata-file ] &&
    printf '{"containerimage.digest": "sha256:%.64s"}' "$(printf %s "$2" | sha256sum)" > "$2"
  shift
done
exit 0
"""

WITHOUT_DOCKER = """\
import sys

path = list(sys.path)
from kube_flask.__main__ import COMMANDS, command_parser
from kube_flask.base import docker, manifests
from kube_flask.base.shell import Shell
from kube_flask.chaos.settings import from_environment
from kube_flask.images import builder
from kube_flask.offline import gobuild
from kube_flask.offline.sources import Source

for command in COMMANDS:
    command_parser(command.name)
settings = from_environment().cluster
shell = Shell(settings.logs / "test.log")
shell.run([*settings.kubectl, "kustomize", "--help"])
manifests.ensure(shell, settings, {"postgres": "1"})
docker.runtime_text()
with builder.build_context(settings) as context:
    for line in (context / "Dockerfile").read_text().splitlines():
        if line.startswith("COPY") and "--from" not in line:
            assert all(list(context.glob(source)) for source in line.split()[1:-1]), line
    assert (context / "wheels/a.whl").exists() and (context / ".dockerignore").exists()
assert not context.exists() and sys.path == path
print(from_environment().build)
for target in builder.INPUTS:
    print(builder.content_key(settings, Source("pull", ""), target, ""))
print(gobuild.key_of(gobuild.KIND))
"""
"""Uses the package's files as `up` does, and prints where chaos runs write, and the content hashes."""

USERS_APP = """\
import sys

import kube_flask

assert "jsii" not in sys.modules, "importing the package must not start Node.js"
import synth
from kube_flask import PostgresCluster, TodoApp
import app, cluster, cdk8s, synth.load

assert app.MINE and cluster.MINE and synth.MINE and synth.load.MINE
root = cdk8s.App()
chart = cdk8s.Chart(root, "all")
assert TodoApp
PostgresCluster(chart, "database", {})
root.synth()
"""


def run(*command: str | Path, **more: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, **more)  # type: ignore[call-overload]
    assert done.returncode == 0, done.stdout + done.stderr
    return str(done.stdout)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A git repository with the current files, plus ignored and untracked files that must not be published."""
    folder = tmp_path_factory.mktemp("checkout")
    names = run("git", "-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    for name in (name for name in names if (ROOT / name).is_file() or name in LINKS):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name, follow_symlinks=False)
    git = ("git", "-C", folder, "-c", "user.name=a", "-c", "user.email=a@example.org")
    run(*git, "init", "--quiet")
    run(*git, "add", ".")
    run(*git, "commit", "--quiet", "--message=all")
    (folder / ".git/info/exclude").write_text("by-info\n")
    for name in (*IGNORED, UNTRACKED):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("secret")
    return folder


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An environment with nothing but pip."""
    folder = tmp_path_factory.mktemp("environment")
    run(sys.executable, "-m", "venv", folder)
    return folder / "bin" / "python"


@pytest.fixture(scope="module")
def wheel(checkout: Path, python: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("wheel")
    run(python, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", out, checkout)
    (made,) = out.iterdir()
    return made


def installed(python: Path) -> dict[str, int]:
    """Return every path in site-packages with its modification time."""
    (packages,) = python.parents[1].glob("lib/python3*/site-packages")
    return {str(path.relative_to(packages)): path.stat().st_mtime_ns for path in packages.rglob("*")}


def contents(wheel: Path) -> dict[str, tuple[int, int]]:
    """Every file of a wheel, with its checksum and its mode."""
    return {one.filename: (one.CRC, one.external_attr) for one in zipfile.ZipFile(wheel).infolist()}


def test_the_same_wheel_comes_from_git_and_from_an_sdist(
    checkout: Path, python: Path, wheel: Path, tmp_path: Path
) -> None:
    """Identical wheels mean that the tests below, which install only one wheel, also cover git and the sdist."""
    tools, made = tmp_path / "tools", tmp_path / "made"
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", "--target", tools, "hatchling")
    variables = {**os.environ, "PYTHONPATH": str(tools)}
    run(
        *(python, "-m", "hatchling", "build", "--target", "sdist", "--directory", tmp_path),
        cwd=checkout,
        env=variables,
    )
    (archive,) = tmp_path.glob("*.tar.gz")
    for name, source in (("git", f"git+file://{checkout}"), ("sdist", archive)):
        options = ("--quiet", "--no-deps", "--no-build-isolation", "--wheel-dir", made / name)
        run(python, "-m", "pip", "wheel", *options, source, env=variables)
        (same,) = (made / name).iterdir()
        assert contents(same) == contents(wheel)


def test_a_wheel_holds_what_git_tracks_and_no_test(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    assert {name.partition("/")[0].partition("-")[0] for name in names} == {"kube_flask"}
    assert "kube_flask/synth/settings/model.py" in names
    assert "kube_flask/data/Dockerfile" in names
    assert not [name for name in names for other in (*IGNORED, UNTRACKED, "tests/") if other in name]


def test_a_wheel_holds_each_source_once_and_unchanged(wheel: Path) -> None:
    files = zipfile.ZipFile(wheel)
    names = [name for name in files.namelist() if name.startswith("kube_flask/")]
    sources = [(ROOT / name.removeprefix("kube_flask/data/")).resolve() for name in names]
    assert len(set(sources)) == len(names)
    assert [
        name for name, source in zip(names, sources, strict=True) if files.read(name) != source.read_bytes()
    ] == []


def test_the_installed_wheel_generates_the_committed_manifests(
    wheel: Path, python: Path, tmp_path: Path
) -> None:
    run(python, "-m", "pip", "install", "--quiet", wheel)
    before = installed(python)
    assert not {name.partition("/")[0] for name in before} & {
        *FOLDERS,
        "dist",
        "tests",
        "kube_flask.egg-info",
    }
    environment = {"PATH": os.defpath, "HOME": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path / "cache")}
    program = python.parent / "kube-flask"
    run(program, "synth", cwd=tmp_path, env=environment)
    assert "postgres.nodes" in run(program, "settings", cwd=tmp_path, env=environment)
    assert not (tmp_path / "cache" / "kube-flask").exists()
    for name in (path.name for path in (ROOT / "dist").iterdir()):
        assert (tmp_path / "dist" / name).read_bytes() == (ROOT / "dist" / name).read_bytes()
    assert installed(python) == before


def test_the_installed_package_has_all_that_up_needs_and_writes_only_to_the_cache(
    python: Path, tmp_path: Path
) -> None:
    before = installed(python)
    environment = {"PATH": os.defpath, "HOME": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path / "cache")}
    (tmp_path / "cache/kube-flask/wheels").mkdir(parents=True)
    (tmp_path / "cache/kube-flask/wheels/a.whl").touch()
    found = run(python, "-c", WITHOUT_DOCKER, cwd=tmp_path, env=environment).splitlines()
    keys = [
        builder.content_key(default_settings(), Source("pull", ""), target, "") for target in builder.INPUTS
    ]
    assert found == [str(tmp_path / "cache/kube-flask/build/chaos"), *keys, gobuild.key_of(gobuild.KIND)]
    assert installed(python) == before


def test_kubectl_runs_the_command_as_a_plugin(python: Path, tmp_path: Path) -> None:
    environment = {"PATH": str(python.parent), "HOME": str(tmp_path)}
    run("kubectl", "kube-flask", "init", cwd=tmp_path, env=environment)
    assert (tmp_path / "my.yaml").exists()


def objects(folder: Path) -> dict[tuple[str, str], dict]:
    found = [one for file in folder.iterdir() for one in yaml.load_all(file.read_text(), yaml.CSafeLoader)]
    return {(one["kind"], one["metadata"]["name"]): one for one in found}


def test_the_library_works_beside_modules_named_like_ours(python: Path, tmp_path: Path) -> None:
    """PATH is empty, so that only the Node.js that pip installed is available."""
    (tmp_path / "synth").mkdir()
    for name in ("app.py", "cluster.py", "synth/__init__.py", "synth/load.py"):
        (tmp_path / name).write_text("MINE = True\n")
    (tmp_path / "main.py").write_text(USERS_APP)
    environment = {"PATH": "", "HOME": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path / "cache")}
    run(python, "main.py", cwd=tmp_path, env=environment)
    assert objects(tmp_path / "dist") == objects(ROOT / "dist")
    assert not (tmp_path / "cache" / "kube-flask").exists()


def test_the_example_gives_its_deployment_the_roles_secret(python: Path, tmp_path: Path) -> None:
    run(python, ROOT / "examples/guestbook.py", cwd=tmp_path)
    made = objects(tmp_path / "dist")
    (container,) = made["Deployment", "guestbook-web"]["spec"]["template"]["spec"]["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": "db-guestbook"}}]
    assert ("Deployment", "todo") not in made


def test_the_package_imports_no_top_level_package_of_the_repository(wheel: Path) -> None:
    """Covers the imports inside functions too, which the tests above may not reach."""
    files = zipfile.ZipFile(wheel)
    assert "kube_flask/py.typed" in files.namelist()
    modules = [name for name in files.namelist() if re.fullmatch(r"kube_flask/(?!data/).*\.py", name)]
    # This runs in the demo application's pod.
    modules.remove("kube_flask/chaos/bench/plain_todo.py")
    pattern = re.compile(rf"^ *(from|import) ({'|'.join(FOLDERS)})\b", re.MULTILINE)
    assert [name for name in modules if pattern.search(files.read(name).decode())] == []


@pytest.mark.parametrize("command", [("--help",), ("run", "--help")], ids=" ".join)
def test_the_help_of_chaos_needs_no_extra(python: Path, tmp_path: Path, command: tuple[str, ...]) -> None:
    output = run(python.parent / "kube-flask", "chaos", *command, cwd=tmp_path)
    assert output.startswith(" ".join(("usage: kube-flask chaos", *command[:-1])))


def test_a_missing_extra_is_reported_with_the_pip_command(python: Path, tmp_path: Path) -> None:
    done = subprocess.run(
        [python.parent / "kube-flask", "chaos", "heal"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "chaos: needs " in done.stderr
    assert "-m pip install 'kube-flask[chaos]'`" in done.stderr


def test_the_chaos_extra_can_check_a_history(wheel: Path, python: Path, tmp_path: Path) -> None:
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", f"{wheel}[chaos]")
    output = run(python.parent / "kube-flask", "chaos", "judge", HISTORY, cwd=tmp_path)
    assert output.startswith("PASSED")


def test_a_release_pins_its_images_by_digest(checkout: Path, python: Path, tmp_path: Path) -> None:
    """Runs the workflow's script with a fake docker that only logs its arguments."""
    fake_docker = tmp_path / "docker"
    fake_docker.write_text(DOCKER)
    fake_docker.chmod(0o755)
    variables = {"REGISTRY": "ghcr.io/me/kube-flask", "VERSION": "1.2", "GITHUB_REPOSITORY": "Me/kube-flask"}
    output = tmp_path / "output"
    variables |= {
        "PYTHON": str(python),
        "GH_TOKEN": "token",
        "GITHUB_ACTOR": "me",
        "GITHUB_OUTPUT": str(output),
    }
    path = f"{tmp_path}:{os.environ['PATH']}"
    run("bash", checkout / ".github/workflows/publish.sh", env={**os.environ, **variables, "PATH": path})
    text = (checkout / "build/release/kube-flask.yaml").read_text()
    images = {line.split()[-1] for line in text.splitlines() if line.strip().startswith("image: ")}
    pinned = {name: f"{variables['REGISTRY']}/{name}:1.2@sha256:{digest}" for name, digest in DIGESTS.items()}
    assert images == {pinned["postgres"], pinned["pgpool"]}
    assert text.count("kind: Deployment") == 1
    signed = output.read_text().splitlines()[1:-1]
    assert signed == [f"{digest}  {variables['REGISTRY']}/{name}" for name, digest in DIGESTS.items()]
    assert (tmp_path / "log").read_text().count("--platform linux/amd64,linux/arm64") == 3
    (released,) = (checkout / "build/release").glob("*.whl")
    run(python, "-m", "pip", "install", "--quiet", "--force-reinstall", "--no-deps", released)
    environment = {"PATH": os.defpath, "HOME": str(tmp_path)}
    default = run(python.parent / "kube-flask", "synth", "--out", "-", cwd=tmp_path, env=environment)
    assert text == f"---\n{default}"
    with_demo = "synth", "--set", "todo.enabled=true", "--out", "-"
    assert pinned["todo"] in run(python.parent / "kube-flask", *with_demo, cwd=tmp_path, env=environment)
