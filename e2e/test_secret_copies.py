"""A role's Secret arrives in the application's namespace, follows changes, and needs a right on that Secret only."""

import base64
import json
import subprocess
import sys
from collections.abc import Iterator

import pytest

from chaos.targets.kind import KindTarget
from cluster.settings import Settings
from e2e.clients.declared import Declared, declared, namespace
from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primary
from e2e.support.waiting import eventually

pytestmark = [pytest.mark.only_on("kind"), pytest.mark.full]

WEB, TAKEN = "copies-web", "copies-taken"
WANTED = {
    "databases": {"shop": {}},
    "roles": {"shop": {"namespaces": [WEB, TAKEN]}, "shop_2": {"twin_of": "shop"}},
}
APPLY = "kubectl apply --server-side -f dist"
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
    data = kubectl.get("secret", name, f"--namespace={where}")["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def wait_for_copy(shop: Declared, role: str) -> dict[str, str]:
    """Wait until the copy has the keys of this role's Secret and the CA certificate."""
    authority = {"ca.crt": values(shop.kubectl, shop.namespace, "kube-flask-tls")["ca.crt"]}
    return eventually(
        lambda: values(shop.kubectl, WEB), lambda copy: copy == shop.secret(role) | authority, within=COPIED_S
    )


def check_the_rights(shop: Declared, kubectl: Kubectl) -> None:
    agent = f"--as=system:serviceaccount:{shop.namespace}:postgres", f"--namespace={WEB}"
    manifest = BUILD / "declared" / "secret.json"
    account = {"name": "db-shop", "annotations": {"kubernetes.io/service-account.name": "default"}}
    token = {"metadata": account, "type": "kubernetes.io/service-account-token"}
    for secret, refusal in (({"metadata": {"name": "other"}}, "forbidden"), (token, "type Opaque")):
        manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "Secret", **secret}))
        kubectl("delete", "secret", "db-shop", "--ignore-not-found", f"--namespace={WEB}")
        with pytest.raises(Refused, match=refusal):
            kubectl("apply", "--server-side", "--dry-run=server", f"--filename={manifest}", *agent)
    for command in (("get", "secrets"), ("create", "secret", "generic", "other", "--dry-run=server")):
        with pytest.raises(Refused, match="forbidden"):
            kubectl(*command, *agent)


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
    kubectl("delete", "secret", "db-shop", f"--namespace={TAKEN}")

    # This exits with 0 only if nothing has drifted from the manifests.
    shop.run_blocks([APPLY.replace("apply", "diff")])
    check_the_rights(shop, kubectl)

    kubectl("patch", "secret", "db-shop", "--patch", json.dumps({"stringData": {"password": "an/other"}}))
    assert "an%2Fother" in wait_for_copy(shop, "shop")["DATABASE_URL"]

    aim = f"--kubeconfig={settings.kubeconfig} --context={settings.context}"
    shop.run_blocks([f"{sys.executable} -m cluster rotate --role shop {aim}"])
    assert wait_for_copy(shop, "shop_2")["user"] == values(kubectl, TAKEN)["user"] == "shop_2"

    kubectl("delete", "role", f"{shop.namespace}.db-shop", f"--namespace={WEB}")
    eventually(lambda: kubectl.get("secrets", f"--namespace={WEB}"), lambda left: not left, within=COPIED_S)
