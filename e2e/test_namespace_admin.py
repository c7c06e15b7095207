"""With `cluster_scoped: false`, a namespace admin can apply all manifests, and a second apply changes nothing."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.support.command_line import manifests
from e2e.support.kubectl import Kubectl, Refused
from kube_flask.base.settings import Settings

TEAM_NAMESPACE = "kube-flask-team"
AS_TEAM = (f"--namespace={TEAM_NAMESPACE}", f"--as=system:serviceaccount:{TEAM_NAMESPACE}:default")


@pytest.fixture
def team(kubectl: Kubectl) -> Iterator[None]:
    """Create a namespace with a team as its admin. A quota prevents pods, since only the objects matter here."""
    there = f"--namespace={TEAM_NAMESPACE}"
    kubectl("create", "namespace", TEAM_NAMESPACE)
    try:
        kubectl("create", "quota", "none", "--hard=pods=0", there)
        kubectl(
            "create",
            "rolebinding",
            "team",
            "--clusterrole=admin",
            f"--group=system:serviceaccounts:{TEAM_NAMESPACE}",
            there,
        )
        yield
    finally:
        kubectl("delete", "namespace", TEAM_NAMESPACE, "--wait=false")


@pytest.mark.usefixtures("team")
def test_the_admin_role_in_one_namespace_is_enough(
    settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> None:
    sets = (f"namespace={TEAM_NAMESPACE}", "databases.shop=")
    whole = manifests(settings, tmp_path / "whole", *sets)
    with pytest.raises(Refused) as refused:
        kubectl("apply", "--server-side", *AS_TEAM, f"--filename={whole / '0000-namespace.k8s.yaml'}")
    assert "cannot patch resource" in refused.value.stderr
    left = manifests(settings, tmp_path / "left", *sets, "cluster_scoped=false")
    assert len(kubectl("apply", "--server-side", *AS_TEAM, f"--filename={left}").splitlines()) > 20
    # `kubectl diff` exits with 1 if there is a difference, which raises Refused.
    assert kubectl("diff", "--server-side", *AS_TEAM, f"--filename={left}") == ""
