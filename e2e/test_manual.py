"""Somebody new follows the manual: from README to an application on its own database, a changed password, a restore
and the removal. All that they know stands on the pages, and after each apply another one would change nothing."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import yaml

from chaos.restore_experiment import CLOCK, RESTORED_S
from cluster.images import builder
from cluster.settings import Settings
from e2e.clients.page import sections
from e2e.conftest import Measured
from e2e.support.documented import ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.manual_session import MY, Newcomer, commands

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]

README, INSTALL, CONNECT, BACKUPS = (
    "README.md",
    "docs/how-to/install.md",
    "docs/how-to/connect.md",
    "docs/how-to/backups.md",
)
OWN = "A database of your own"
BESIDE, PLACE = "Restore beside the cluster", "Restore in place"
APPLY = "kubectl apply --server-side -f dist"
HERE = "newcomer"
"""The namespace; that of the pages has the platform of `make up`."""
MOMENT = "2026-12-20 14:02:59 UTC"
"""What the page restores."""
DATABASE = {"ConfigMap/create-secret", "ConfigMap/ha", "Job/create-secret"}
DATABASE |= {f"Role/{name}" for name in ("create-secret", "pgpool", "postgres")}
BACKUP = {"ConfigMap/create-secret", "ConfigMap/ha", "Job/create-secret", "Role/create-secret"}
BACKUP |= {"CronJob/restore-test", "Deployment/pgpool", "Service/backup"}
BACKUP |= {"StatefulSet/backup", "StatefulSet/postgres"}
"""What a database, and backups, change in the cluster."""
MADE_S = 90
"""A Job makes the Secret; then agents and pools look every few seconds."""
FOLLOWED_S = 180
"""A changed password: 90 s for the kubelets, and a minute for clients to learn it."""
BACKED_UP_S = 420
"""The first backup; a store that was not there yet is asked again after a minute."""
GUARDS = "validatingadmissionpolicy,validatingadmissionpolicybinding"


def differences(settings: Settings) -> dict[str, str]:
    """Return what the pages say and what is typed here instead, because it differs from machine to machine."""
    images = {"registry": "kube-flask", "tag": builder.loaded_tags(settings)}
    return {
        "ADDRESS-OF-THIS-REPOSITORY": str(ROOT),
        "make install": "make install BIN=~/bin",
        # The nodes have the images already.
        "{registry: host/path}": json.dumps(images),
        "kube-flask images": "true",
        "50Gi": "1Gi",
        "kubectl -n kube-flask exec -it postgres-0 -- ha restore": (
            f"echo kube-flask | kubectl -n {HERE} exec -i postgres-0 -- ha restore"
        ),
        "-n kube-flask": f"-n {HERE}",
        "namespace kube-flask": f"namespace {HERE}",
        "namespace: kube-flask": f"namespace: {HERE}",
    }


@pytest.fixture
def somebody(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[Newcomer]:
    """A home with kubectl and the way to the cluster, a folder with nothing but another namespace in it."""
    home, folder = tmp_path / "home", tmp_path / "shop"
    for path in (home / "bin", home / ".kube", folder):
        path.mkdir(parents=True)
    shutil.copy(settings.kubeconfig, home / ".kube" / "config")
    (home / "bin" / "kubectl").symlink_to(settings.kubectl[0])
    # Beside the platform that stands there two cores have no room for more.
    (folder / MY).write_text(f"preset: single-node\nnamespace: {HERE}\ntodo: {{enabled: false}}\n")
    # How this machine reaches the package index is no knowledge of ours.
    network = {name: value for name, value in os.environ.items() if name.startswith(("PIP_", "SSL_"))}
    path = f"{home / 'bin'}{os.pathsep}{os.environ['PATH']}"
    before = kubectl("get", f"namespace,{GUARDS}", "--output=name")
    yield Newcomer({"PATH": path, "HOME": str(home), **network}, differences(settings), folder)
    left = set(kubectl("get", f"namespace,{GUARDS}", "--output=name").split()) - set(before.split())
    if left:
        for namespace in (one for one in left if one.startswith("namespace/")):
            kubectl("annotate", namespace, "kube-flask/volumes=delete", "--overwrite")
        kubectl("delete", *left, "--wait=false")
        pytest.fail(f"not removed: {', '.join(sorted(left))}")


@dataclass(frozen=True)
class Application:
    """The container of docs/how-to/connect.md with the variables of its Secret, in a namespace of its own."""

    somebody: Newcomer
    image: str

    def start(self) -> None:
        """Copy the Secret, and start the pod anew: a running one keeps its variables."""
        shown = [block.text for block in sections(ROOT / CONNECT)[OWN] if "envFrom" in block.text]
        container = yaml.safe_load(shown[0])["containers"][0]
        container |= {"image": self.image, "command": ["sleep", "infinity"]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"}}
        (self.somebody.folder / "pod.json").write_text(
            json.dumps(pod | {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1}})
        )
        self.somebody.run(
            [
                the(CONNECT, OWN, "get secret db-shop -o yaml"),
                "kubectl -n web replace --force --grace-period=1 -f pod.json",
                "kubectl -n web wait --for=condition=Ready pod/shop --timeout=60s",
            ]
        )

    def ask(self, *statements: str) -> str:
        """Return how statements are typed in the pod, by the example for psql."""
        words = " ".join(f"-c {shlex.quote(statement)}" for statement in statements)
        return f"kubectl -n web exec shop -- {the(CONNECT, 'psql', 'psql')} -qAt {words}"

    def orders(self) -> list[str]:
        """Return what it has stored."""
        [said] = self.somebody.run([self.ask("SELECT item FROM orders")]).values()
        return said.splitlines()


def the(page: str, heading: str, words: str) -> str:
    """Return the one command of a section that has these words."""
    blocks = (block.text for block in sections(ROOT / page)[heading] if block.language == "sh")
    [found] = [command for text in blocks for command in commands(text) if words in command]
    return found


def install(somebody: Newcomer) -> None:
    """Get the program, and not the cluster that comes next on the page."""
    [first, *_], last = sections(ROOT / README)["Try it"], "make install"
    somebody.run([f"set -e; cd ~\n{first.text[: first.text.index(last)]}{last}"])


def restore(somebody: Newcomer, shop: Application) -> None:
    """A table is dropped, and the whole cluster taken back to the moment before.

    In place: two cores do not carry a third platform. test_restore.py restores beside the cluster.
    """
    somebody.until(the(BACKUPS, BESIDE, "ha backups"), "any moment", within=BACKED_UP_S)
    moment, _ = somebody.run([shop.ask(CLOCK), shop.ask("DROP TABLE orders")]).values()
    back = replace(somebody, replaced={MOMENT: moment.strip(), **somebody.replaced})
    back.run([the(BACKUPS, PLACE, "--at")])
    back.until(shop.ask("TABLE orders"), "a lamp", within=RESTORED_S)
    back.until(the(BACKUPS, PLACE, "ha status"), "", within=RESTORED_S)
    back.run([the(BACKUPS, PLACE, "--done")])


def test_from_the_readme_to_the_removal(somebody: Newcomer, settings: Settings, measured: Measured) -> None:
    began = time.monotonic()

    def reached(what: str) -> None:
        measured(f"{what}_s", round(time.monotonic() - began))

    install(somebody)
    reached("installed")
    somebody.follow(README, "Use it")
    reached("running")

    # Until the Secret is there psql gets no address, and logs in as the pod's own role.
    look = the(CONNECT, OWN, "exec -it") + " -c \"SELECT 'as ' || current_user\""
    somebody.run(["kubectl create namespace web"])
    somebody.follow(
        CONNECT, OWN, meant=DATABASE, applied=lambda: somebody.until(look, "as shop", within=MADE_S)
    )
    shop = Application(somebody, f"kube-flask/postgres:{builder.loaded_tags(settings)['postgres']}")
    shop.start()
    somebody.run([shop.ask("CREATE TABLE orders AS SELECT 'a lamp' AS item")])
    reached("stored")

    somebody.follow(CONNECT, "The password")
    somebody.until(f"{shop.ask('SELECT 1')} || true", "authentication failed", within=FOLLOWED_S)
    assert somebody.differs(APPLY) == set()
    shop.start()
    assert shop.orders() == ["a lamp"]
    reached("password_changed")

    somebody.follow(BACKUPS, "Switch them on", meant=BACKUP)
    reached("backups_on")
    restore(somebody, shop)
    assert shop.orders() == ["a lamp"]
    assert somebody.differs(APPLY) == set()
    reached("restored")

    somebody.run(["kubectl delete namespace web"])
    somebody.follow(INSTALL, "Remove it")
    reached("removed")
