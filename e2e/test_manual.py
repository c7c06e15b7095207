"""Follows the manual as a new user: install, add a database, change its password, restore a backup, uninstall.

The test uses only what the pages say. After each apply, it checks that another apply would change nothing.
"""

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

from e2e.clients.page import sections
from e2e.conftest import Measured
from e2e.support.documented import APPLY_STEPS, ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.manual_session import MY, Newcomer, commands
from kube_flask.base.settings import Settings
from kube_flask.chaos.restore_experiment import CLOCK, RESTORED_S
from kube_flask.images import builder

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

README, INSTALL, CONNECT, BACKUPS = (
    "README.md",
    "docs/how-to/install.md",
    "docs/how-to/connect.md",
    "docs/how-to/backups.md",
)
OWN = "A database of your own"
BESIDE, PLACE = "Restore beside the cluster", "Restore in place"
_, APPLY = APPLY_STEPS
NAMESPACE = "newcomer"
"""The test's namespace. The manual's namespace is already used by `make up`."""
RECOVERY_TARGET = "2026-12-20 14:02:59 UTC"
"""The recovery target in the manual's example."""
DATABASE = {"ConfigMap/create-secret", "ConfigMap/ha", "Job/create-secret"}
DATABASE |= {f"Role/{name}" for name in ("create-secret", "pgpool", "postgres")}
"""The objects that change when a database is added."""
CREATED_S = 90
"""Timeout for a new database: a Job creates the Secret, which agents and poolers poll every few seconds."""
PROPAGATED_S = 180
"""Timeout for a password change: 90 s for the kubelets, and 60 s for clients to reload it."""
BACKED_UP_S = 420
"""Timeout for the first backup. If the backup repository is not up yet, the agent retries after a minute."""
GUARDS = (
    "validatingadmissionpolicy,validatingadmissionpolicybinding,validatingwebhookconfiguration,priorityclass"
)


def replacements(settings: Settings) -> dict[str, str]:
    """Return the replacements for the machine-specific parts of the manual's commands."""
    images = {"registry": "kube-flask", "tag": builder.loaded_tags(settings)}
    return {
        "ADDRESS-OF-THIS-REPOSITORY": str(ROOT),
        # The nodes have the images already.
        "{registry: host/path}": json.dumps(images),
        "--context NAME": f"--context {settings.context} --no-build",
        "kube-flask restore": f"echo {NAMESPACE} | kube-flask restore",
        "-n kube-flask": f"-n {NAMESPACE}",
        "kube-flask-keeps-data": f"{NAMESPACE}-keeps-data",
        "namespace kube-flask": f"namespace {NAMESPACE}",
        "namespace: kube-flask": f"namespace: {NAMESPACE}",
    }


@pytest.fixture
def user(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[Newcomer]:
    """Set up a new user: a home with only kubectl and a kubeconfig, and a working folder with a minimal `my.yaml`."""
    home, folder = tmp_path / "home", tmp_path / "shop"
    for path in (home / "bin", home / ".kube", folder):
        path.mkdir(parents=True)
    shutil.copy(settings.kubeconfig, home / ".kube" / "config")
    (home / "bin" / "kubectl").symlink_to(settings.kubectl[0])
    # Use the smallest preset: two cores cannot run more beside the existing platform.
    (folder / MY).write_text(f"preset: single-node\nnamespace: {NAMESPACE}\ntodo: {{enabled: false}}\n")
    # Pass on this machine's settings for reaching the package index.
    network = {name: value for name, value in os.environ.items() if name.startswith(("PIP_", "SSL_"))}
    path = f"{home / 'bin'}{os.pathsep}{os.environ['PATH']}"
    before = kubectl("get", f"namespace,{GUARDS}", "--output=name")
    yield Newcomer({"PATH": path, "HOME": str(home), **network}, replacements(settings), folder)
    left = set(kubectl("get", f"namespace,{GUARDS}", "--output=name").split()) - set(before.split())
    if left:
        for namespace in (one for one in left if one.startswith("namespace/")):
            kubectl("annotate", namespace, "kube-flask/volumes=delete", "--overwrite")
        for webhook in (one for one in left if one.startswith("validatingwebhook")):
            kubectl("patch", webhook, "--patch=metadata: {finalizers: null}")
        kubectl("delete", *left, "--wait=false")
        pytest.fail(f"not removed: {', '.join(sorted(left))}")


@dataclass(frozen=True)
class Application:
    """The example container of docs/how-to/connect.md, configured from its Secret, in a separate namespace."""

    user: Newcomer
    image: str

    def start(self) -> None:
        """Recreate the pod, because a running pod does not see changed variables."""
        shown = [block.text for block in sections(ROOT / CONNECT)[OWN] if "envFrom" in block.text]
        container = yaml.safe_load(shown[0])["containers"][0]
        container |= {"image": self.image, "command": ["sleep", "infinity"]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"}}
        (self.user.folder / "pod.json").write_text(
            json.dumps(pod | {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1}})
        )
        self.user.run(
            [
                "kubectl -n web replace --force --grace-period=1 -f pod.json",
                "kubectl -n web wait --for=condition=Ready pod/shop --timeout=60s",
            ]
        )

    def psql_command(self, *statements: str) -> str:
        """Return the command that runs these statements in the pod, using the manual's psql example."""
        words = " ".join(f"-c {shlex.quote(statement)}" for statement in statements)
        script = f"{command_with(CONNECT, 'psql', 'psql')} -qAt {words}"
        return f"kubectl -n web exec shop -- sh -c {shlex.quote(script)}"

    def orders(self) -> list[str]:
        """Return the items in the `orders` table."""
        [output] = self.user.run([self.psql_command("SELECT item FROM orders")]).values()
        return output.splitlines()


def command_with(page: str, heading: str, words: str) -> str:
    """Return the only command in a section that contains `words`."""
    blocks = (block.text for block in sections(ROOT / page)[heading] if block.language == "sh")
    [found] = [command for text in blocks for command in commands(text) if words in command]
    return found


def install(user: Newcomer) -> None:
    """Clone the repository and install the command as the README says, but create no cluster."""
    clone = sections(ROOT / README)["Try it"][0].text.partition("make up")[0]
    user.run([f"set -e; cd ~\n{clone}make install BIN=~/bin"])


def restore(user: Newcomer, shop: Application) -> None:
    """Drop a table, and undo that with point-in-time recovery.

    The restore is in place, because two cores cannot run a third platform. test_restore.py covers restoring to a second
    cluster.
    """
    user.until(command_with(BACKUPS, BESIDE, "kube-flask backups"), "any time", within=BACKED_UP_S)
    recovery_target, _ = user.run([shop.psql_command(CLOCK), shop.psql_command("DROP TABLE orders")]).values()
    back = replace(user, replaced={RECOVERY_TARGET: recovery_target.strip(), **user.replaced})
    back.run([command_with(BACKUPS, PLACE, "--at")])
    back.until(shop.psql_command("TABLE orders"), "a lamp", within=RESTORED_S)
    back.run([command_with(BACKUPS, PLACE, "--done")])


def test_from_the_readme_to_the_removal(user: Newcomer, settings: Settings, measured: Measured) -> None:
    began = time.monotonic()

    def reached(what: str) -> None:
        measured(f"{what}_s", round(time.monotonic() - began))

    install(user)
    reached("installed")
    user.follow(README, "1. Deploy to your own cluster")
    reached("running")

    # Check the user name: until the Secret exists, psql gets no URL and logs in with the pod's default role.
    probe = command_with(CONNECT, OWN, "exec -it") + " -c \"SELECT 'as ' || current_user\""
    user.run(["kubectl create namespace web"])
    user.follow(CONNECT, OWN, meant=DATABASE, applied=lambda: user.until(probe, "as shop", within=CREATED_S))
    user.follow(CONNECT, "In another namespace")
    user.run(APPLY_STEPS)
    shop = Application(user, f"kube-flask/postgres:{builder.loaded_tags(settings)['postgres']}")
    shop.start()
    user.run([shop.psql_command("CREATE TABLE orders AS SELECT 'a lamp' AS item")])
    reached("stored")

    user.follow(CONNECT, "Change the password")
    user.until(f"{shop.psql_command('SELECT 1')} || true", "authentication failed", within=PROPAGATED_S)
    assert user.differs(APPLY) == set()
    shop.start()
    assert shop.orders() == ["a lamp"]
    reached("password_changed")

    restore(user, shop)
    assert shop.orders() == ["a lamp"]
    assert user.differs(APPLY) == set()
    reached("restored")

    user.run(["kubectl delete namespace web"])
    user.follow(INSTALL, "Remove it with kubectl")
    reached("removed")
