"""A role's Secret arrives in the application's namespace, follows changes, and needs a right on that Secret only."""

import json
import subprocess
import sys
from collections.abc import Iterator

import pytest

from e2e.clients.declared import Declared, declared, namespace
from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primary
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.only_on("kind"), pytest.mark.full, pytest.mark.databases]

WEB, TAKEN = "copies-web", "copies-taken"
WANTED = {
    "databases": {"shop": {}},
    "roles": {"shop": {"namespaces": [WEB, TAKEN]}, "shop_2": {"twin_of": "shop"}},
}
APPLY = "kubectl apply --server-side -f dist"
PATCH = ("patch", "secret", "db-shop", "--type=merge", "--patch")
NEW_PASSWORD = json.dumps({"stringData": {"password": "an/other"}})
COPIED_S = 30
"""The agent reads the Secrets every 5 s, and tries a failed copy again after 10 s."""


@pytest.fixture(scope="module")
def shop(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    commands = [f"{sys.executable} -m kube_flask synth --settings my.yaml", APPLY]
    with namespace(kubectl, WEB), namespace(kubectl, TAKEN):
        kubectl("create", "secret", "generic", "db-shop", "--from-literal=password=mine", "-n", TAKEN)
        with declared(target, kubectl, settings, WANTED, commands) as found:
            yield found
            kubectl("delete", "secret", "db-shop-current", "--ignore-not-found")


def values(kubectl: Kubectl, where: str, name: str = "db-shop") -> dict[str, str]:
    return kubectl.secret(name, f"--namespace={where}")


def wait_for_copy(shop: Declared, role: str) -> dict[str, str]:
    """Wait until the copy has the keys of this role's Secret and the CA certificate."""
    authority = {"ca.crt": values(shop.kubectl, shop.namespace, "kube-flask-tls")["ca.crt"]}
    return eventually(
        lambda: values(shop.kubectl, WEB), lambda copy: copy == shop.secret(role) | authority, within=COPIED_S
    )


def refusal(kubectl: Kubectl, agent: str, *command: str) -> str:
    """Return why the API server would refuse the agents' request in the application's namespace, or ""."""
    try:
        kubectl(*command, "--dry-run=server", f"--as={agent}", f"--namespace={WEB}")
    except Refused as error:
        return str(error)
    return ""


def check_changes(kubectl: Kubectl, agent: str) -> None:
    """Check the policy for an existing copy, and the agents' own kind of change."""
    other = {"apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "1"}
    for patch, why in (
        ({"stringData": {"NODE_OPTIONS": "x"}}, "only the keys"),
        ({"immutable": True}, "only mutable"),
        ({"metadata": {"finalizers": ["example.com/keep"]}}, "no label or finalizer"),
        ({"metadata": {"labels": {"a": "b"}}}, "no label or finalizer"),
        ({"metadata": {"annotations": {"a": "b"}}}, "only the annotations"),
        ({"metadata": {"annotations": {"kube-flask/copy-of": "a/b"}}}, "only the annotations"),
        ({"metadata": {"ownerReferences": None}}, "only their Role"),
        ({"metadata": {"ownerReferences": [other]}}, "only their Role"),
    ):
        assert why in refusal(kubectl, agent, *PATCH, json.dumps(patch)), patch
    assert refusal(kubectl, agent, *PATCH, NEW_PASSWORD) == ""


def check_new_secrets(kubectl: Kubectl, agent: str) -> None:
    manifest = BUILD / "declared" / "secret.json"
    account = {"name": "db-shop", "annotations": {"kubernetes.io/service-account.name": "default"}}
    token = {"metadata": account, "type": "kubernetes.io/service-account-token"}
    for secret, why in (({"metadata": {"name": "other"}}, "forbidden"), (token, "type Opaque")):
        manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "Secret", **secret}))
        kubectl("delete", "secret", "db-shop", "--ignore-not-found", f"--namespace={WEB}")
        assert why in refusal(kubectl, agent, "apply", "--server-side", f"--filename={manifest}")
    assert "forbidden" in refusal(kubectl, agent, "create", "secret", "generic", "other")
    with pytest.raises(Refused, match="forbidden"):
        kubectl("get", "secrets", f"--as={agent}", f"--namespace={WEB}")


def test_the_copy_follows_the_secret_until_its_role_is_deleted(
    shop: Declared, target: KindTarget, kubectl: Kubectl, settings: Settings
) -> None:
    copy = wait_for_copy(shop, "shop")
    pod = primary(target).name
    script = 'echo "$1" > /tmp/copied.crt; psql "$0&sslmode=verify-full&sslrootcert=/tmp/copied.crt" -Atc "SELECT user"'
    output = kubectl(
        "exec", pod, "-c", "postgres", "--", "sh", "-c", script, copy["LIBPQ_URL"], copy["ca.crt"]
    )
    assert output.split() == ["shop"]

    assert values(kubectl, TAKEN) == {"password": "mine"}
    status = subprocess.run(
        [*kubectl.program, "exec", pod, "--", "ha", "status"], capture_output=True, text=True, check=False
    )
    assert f"in {TAKEN}: another Secret named db-shop" in " ".join(status.stdout.split())
    agent = f"system:serviceaccount:{shop.namespace}:postgres"
    with pytest.raises(Refused, match="only their own copy"):
        kubectl(*PATCH, NEW_PASSWORD, "--dry-run=server", f"--as={agent}", f"--namespace={TAKEN}")
    kubectl("delete", "secret", "db-shop", f"--namespace={TAKEN}")

    # This exits with 0 only if nothing has drifted from the manifests.
    shop.run_blocks([APPLY.replace("apply", "diff")])
    check_changes(kubectl, agent)
    check_new_secrets(kubectl, agent)

    kubectl(*PATCH, NEW_PASSWORD)
    assert "an%2Fother" in wait_for_copy(shop, "shop")["DATABASE_URL"]

    aim = f"--kubeconfig={settings.kubeconfig} --context={settings.context}"
    shop.run_blocks([f"{sys.executable} -m kube_flask rotate --role shop {aim}"])
    assert wait_for_copy(shop, "shop_2")["user"] == values(kubectl, TAKEN)["user"] == "shop_2"

    kubectl("delete", "role", f"{shop.namespace}.db-shop", f"--namespace={WEB}")
    eventually(lambda: kubectl.get("secrets", f"--namespace={WEB}"), lambda left: not left, within=COPIED_S)
