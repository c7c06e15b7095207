"""Build with BuildKit, push to a registry with TLS and deploy from it. No later build goes back to older packages.

The tests have a Docker engine of their own. Each continues from the one before.
"""

import json
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from e2e.support import own_engine
from e2e.support.documented import CommandRunner
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import uninstall
from e2e.support.registry import PASSWORD, USER, Registry, pulled_by, running_with_tls
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.images import contents
from kube_flask.offline import base, sources
from kube_flask.synth.settings import RELEASE

pytestmark = [
    pytest.mark.full,
    pytest.mark.deploy,
    pytest.mark.only_on("kind"),
    pytest.mark.skipif(sys.platform != "linux", reason="the registry listens on a bridge of Docker"),
]

NAMESPACE = "buildkit"
NO_POOLER = {"pgpool": f"{RELEASE}-202001010000"}
"""A pushed tag with a timestamp is not built again. This one has only Debian, so that pgpool is compiled once."""
EXTENSION = "--set postgres.packages=[postgresql-17-cron]"
OLDER = """FROM {image}
USER root
RUN printf '#!/bin/sh\\necho "postgres (PostgreSQL) 17.0"' > /usr/lib/postgresql/17/bin/postgres
"""
"""Debian's mirrors keep no earlier minor version, so this image only reports one. It is never deployed."""


@dataclass
class User:
    """A user's folder with my.yaml, and what the tests pass on."""

    runner: CommandRunner
    registry: Registry
    node: str
    """The only node that pulls and runs the images."""
    first_download: str = ""
    """What the first build left in the file that selects the cached packages."""

    @property
    def path(self) -> str:
        return f"{self.registry.host}/db"

    @property
    def last_download(self) -> Path:
        return self.runner.folder / "cache" / "kube-flask" / "packages-updated"

    def run(self, command: str) -> str:
        [output] = self.runner.run([command]).values()
        print(f"$ {command}\n{output}")
        return output

    def set_tags(self, tags: dict[str, str]) -> None:
        images = {"registry": self.path, "tag": tags}
        on_node = {"pods": {"node_selector": {"kubernetes.io/hostname": self.node}}}
        small = {"preset": "single-node", "todo": {"enabled": False}, "backup": {"kind": "none"}}
        settings = {**small, "namespace": NAMESPACE, "postgres": on_node, "pgpool": on_node, "images": images}
        (self.runner.folder / "my.yaml").write_text(json.dumps(settings))

    def pushed(self, tag: str, image: str = "postgres") -> contents.Contents:
        """Return the contents of an image as the registry has it."""
        command = f'docker run --rm --pull=always --entrypoint=sh {self.path}/{image}:{tag} -c "$SCRIPT"'
        found = contents.parse(self.run(command))
        assert found
        return found

    def built_by_buildkit(self, image: str) -> bool:
        return "buildkit.dockerfile" in self.run(f"docker history {self.path}/{image}")

    def digest(self, tag: str) -> str:
        """Return the digest of the postgres image with this tag in the registry."""
        return self.registry.get(f"db/postgres/manifests/{tag}").headers["Docker-Content-Digest"]

    def update_tag(self) -> str:
        [tag] = set(self.registry.get("db/pgpool/tags/list").json()["tags"]) - {RELEASE, *NO_POOLER.values()}
        return str(tag)


def printed_tags(output: str) -> dict[str, str]:
    [line] = re.findall(r"add this to your settings: (.*\})", output)
    return dict(yaml.safe_load(line)["images"]["tag"])


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, because no test uses the default installation."""


@pytest.fixture(scope="module")
def user(settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("buildkit")
    shell, cache = Shell(folder / "setup.log"), folder / "cache" / "kube-flask"
    cache.mkdir(parents=True)
    with ExitStack() as stack:
        address = own_engine.host_address(shell)
        registry = stack.enter_context(running_with_tls(folder / "registry", address))
        assert registry.ca
        variables = stack.enter_context(
            own_engine.engine(shell, settings, folder / "engine", registry.ca)
        ) | {
            "XDG_CACHE_HOME": str(cache.parent),
            "KUBECONFIG": str(settings.kubeconfig),
            "PYTHONPATH": str(settings.root),
            "SCRIPT": contents.SCRIPT,
        }
        shutil.copy(settings.cache / "source", cache)
        runner = CommandRunner(variables, {"kube-flask ": f"{sys.executable} -m kube_flask "}, folder)
        made = User(runner, registry, settings.workload_nodes[0])
        made.run(f"echo {PASSWORD} | docker login {registry.host} --username {USER} --password-stdin")
        pooler = f"{made.path}/pgpool:{NO_POOLER['pgpool']}"
        made.run(f"docker tag {base.name(sources.choose(settings))} {pooler} && docker push {pooler}")
        yield made


def test_buildkit_builds_the_images_and_the_registry_requires_tls(user: User) -> None:
    assert user.registry.host not in user.run("docker info --format '{{json .RegistryConfig}}'")
    user.set_tags(NO_POOLER)
    user.run("docker version; docker buildx inspect; kube-flask images")
    user.first_download = user.last_download.read_text()
    assert user.built_by_buildkit(f"postgres:{RELEASE}")
    assert "x509" in user.run(
        f"! SSL_CERT_DIR=/nonexistent docker manifest inspect {user.path}/postgres:{RELEASE}"
    )


def test_a_second_build_uses_the_cache(user: User) -> None:
    before = user.digest(RELEASE)
    user.run("kube-flask images")
    is_same_day = user.last_download.read_text()[:8] == user.first_download[:8]
    assert (user.digest(RELEASE) == before) == is_same_day


def test_every_build_after_an_update_has_its_packages(user: User) -> None:
    first = user.pushed(RELEASE)
    tags = printed_tags(user.run("kube-flask images --update"))
    tag = user.update_tag()
    assert tags == {"postgres": tag, "pgpool": tag}
    assert user.built_by_buildkit(f"pgpool:{tag}")
    updated, digests = user.pushed(tag), user.registry.digests(tag)
    assert updated.downloaded > first.downloaded

    user.set_tags(tags)
    user.run("kube-flask images")
    with_extension = printed_tags(user.run(f"kube-flask images {EXTENSION}"))["postgres"]
    assert user.pushed(with_extension).downloaded >= updated.downloaded
    assert user.registry.digests(tag) == digests

    # An upgrade of kube-flask removes the tags from the settings.
    user.set_tags({})
    user.run("kube-flask images")
    for image in ("postgres", "pgpool"):
        assert user.pushed(RELEASE, image).downloaded >= updated.downloaded


def test_an_unknown_package_is_named(user: User) -> None:
    user.set_tags({"pgpool": user.update_tag()})
    output = user.run("! kube-flask images --set postgres.packages=[postgresql-17-absent]")
    assert "Debian has no package postgresql-17-absent" in output


def test_a_stale_cache_is_not_pushed_over_a_newer_image(user: User) -> None:
    """Act as a second machine that has the layers of the first build, and knows nothing of the update."""
    before = user.pushed(RELEASE)
    user.last_download.write_text(user.first_download)
    user.set_tags(NO_POOLER)
    assert "so the packages are downloaded again" in " ".join(user.run("kube-flask images").split())
    assert user.pushed(RELEASE).downloaded > before.downloaded


@pytest.fixture
def deployed_tag(user: User, kubectl: Kubectl) -> Iterator[str]:
    """Yield the tag of the update, which the settings then name and the node has."""
    tag = user.update_tag()
    user.set_tags({"postgres": tag, "pgpool": tag})
    with pulled_by(user.registry, user.node, [f"{user.path}/{one}:{tag}" for one in ("postgres", "pgpool")]):
        try:
            yield tag
        finally:
            uninstall(kubectl, NAMESPACE)


def test_deploy_runs_the_images_and_warns_of_an_older_one(
    user: User, settings: Settings, deployed_tag: str
) -> None:
    deploy = f"kube-flask deploy --context '{settings.context}'"
    first = user.run(deploy)
    assert (f"{user.path} has all 2" in first, "older" in first) == (True, False)

    running = user.pushed(deployed_tag)
    version = f"17.{running.minors[17]}"
    status = " ".join(user.run(f"kube-flask status --context '{settings.context}'").split())
    assert f"PostgreSQL {version}, packages downloaded on {running.downloaded:%F}" in status
    assert "days old" not in status

    older = f"{user.path}/postgres:older"
    (user.runner.folder / "older").write_text(OLDER.format(image=f"{user.path}/postgres:{deployed_tag}"))
    user.run(f"docker build --tag {older} - < older && docker push {older} && docker rmi {older}")
    preview = " ".join(user.run(f"{deploy} --dry-run --set images.tag.postgres=older").split())
    warning = f"warning: {older} has PostgreSQL 17.0, which is older than the running {version}"
    assert preview.index(warning) < preview.index("restart:")
    same = user.run(f"{deploy} --dry-run --set images.tag.postgres={RELEASE}")
    assert ("restart:" in same, "older" in same, "not compared" in same) == (True, False, False)
