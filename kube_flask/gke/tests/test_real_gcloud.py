"""The real gcloud runs `up`, the node faults and `down` against a model of Google's APIs.

gcloud runs in a network namespace that has only loopback, with an empty configuration and a dummy token. Its first
use downloads 1 GB from conda-forge. kubectl is a stand-in, because the model has no Kubernetes.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from e2e.support.conda_programs import conda_programs
from kube_flask.__main__ import main
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.chaos.targets.gke.nodes import CommandRunner, GkeNodes
from kube_flask.gke import cli
from kube_flask.gke.plan import APIS as NEEDED_APIS
from kube_flask.gke.plan import NODE_ROLE, READER
from kube_flask.gke.tests.examples import ROOT, SETTINGS, ZONES
from kube_flask.gke.tests.google_apis import APIS, GoogleApis, Json
from kube_flask.gke.tests.recorded import ON, Tools

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(
        os.getuid() != 0 or not all(map(shutil.which, ("unshare", "nsenter", "ip"))),
        reason="needs root, unshare, nsenter and ip",
    ),
]
VERSION = "588.0.0"
QUIET = {
    "CLOUDSDK_CORE_CHECK_GCE_METADATA": "false",
    "CLOUDSDK_CORE_DISABLE_USAGE_REPORTING": "true",
    "CLOUDSDK_COMPONENT_MANAGER_DISABLE_UPDATE_CHECK": "true",
    "CLOUDSDK_SURVEY_DISABLE_PROMPTS": "true",
}
KUBECTL = """#!/bin/sh
[ ! -e "$0.unreachable" ] || {{ echo "Unable to connect to the server: i/o timeout" >&2; exit 1; }}
case "$*" in
*" version "*) echo '{{"serverVersion": {{"gitVersion": "v1.36.1-gke.1000"}}}}' ;;
*" get pv "*) echo '{volumes}' ;;
esac
"""
VOLUME = {
    "metadata": {"name": "pvc-0"},
    "spec": {
        "capacity": {"storage": "20Gi"},
        "claimRef": {"namespace": SETTINGS.namespace},
        "csi": {
            "driver": "pd.csi.storage.gke.io",
            "volumeHandle": f"projects/{SETTINGS.project}/zones/{ZONES[0]}/disks/pvc-0",
        },
    },
}


def write_program(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)


def server_in(namespace: Path) -> GoogleApis:
    """Bind the server in a network namespace. Only a short-lived thread enters that."""

    def bind() -> GoogleApis:
        with namespace.open() as file:
            os.setns(file, os.CLONE_NEWNET)
        return GoogleApis()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(bind).result()


@pytest.fixture
def google(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[GoogleApis]:
    """The model of the APIs, with a `gcloud` on PATH that can reach nothing else."""
    cache = Settings(root=ROOT, cache=cache_dir(os.environ))
    programs = conda_programs(cache, f"gcloud-{VERSION}", f"google-cloud-sdk={VERSION}")
    holding = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]
    with subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout
        assert holder.stdout.readline() == "up\n"
        namespace = Path(f"/proc/{holder.pid}/ns/net")
        with server_in(namespace) as server:
            (tmp_path / "token").write_text("dummy")
            variables = QUIET | {
                "HOME": str(tmp_path),
                "PATH": f"{programs}:{tmp_path}:{os.defpath}",
                "CLOUDSDK_PYTHON": str(programs / "python"),
                "CLOUDSDK_AUTH_ACCESS_TOKEN_FILE": str(tmp_path / "token"),
                **{
                    f"CLOUDSDK_API_ENDPOINT_OVERRIDES_{api.upper()}": f"{server.url}/{path}"
                    for api, path in APIS.items()
                },
            }
            enter = "nsenter", f"--net={namespace}", "env", "-i", *map("=".join, variables.items())
            passed = 'KUBECONFIG="$KUBECONFIG" CLOUDSDK_CORE_DISABLE_PROMPTS="$CLOUDSDK_CORE_DISABLE_PROMPTS"'
            gcloud = f'exec {shlex.join(enter)} {passed} {shlex.quote(str(programs / "gcloud"))} "$@"'
            write_program(tmp_path / "gcloud", f"#!/bin/sh\n{gcloud}\n")
            write_program(tmp_path / "gke-gcloud-auth-plugin", "#!/bin/sh\n")
            write_program(tmp_path / "kubectl", KUBECTL.format(volumes=json.dumps({"items": [VOLUME]})))
            monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
            monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
            monkeypatch.delenv("KUBECONFIG", raising=False)
            threading.Thread(target=server.serve_forever, daemon=True).start()
            yield server
            server.shutdown()
    assert server.unknown == []


def changes(google: GoogleApis) -> dict[str, Json]:
    """Return the bodies of the new requests, by method, API and the path's last word."""
    found = {
        f"{one.line.rpartition(' ')[0]} {one.line.rpartition('/')[2]}": one.body for one in google.changes
    }
    assert len(found) == len(google.changes)
    google.changes.clear()
    return found


def check_up(sent: dict[str, Json]) -> None:
    enable, repository, account, roles, readers, create, labels = sent.values()
    assert sorted(enable["serviceIds"]) == [f"{api}.googleapis.com" for api in NEEDED_APIS]
    mark, member = {"made-by-kube-flask": "kube-flask"}, f"serviceAccount:{SETTINGS.node_account}"
    assert (repository["format"], repository["labels"]) == ("DOCKER", mark)
    assert account["serviceAccount"]["description"] == SETTINGS.mark
    assert roles["policy"]["bindings"] == [{"members": [member], "role": NODE_ROLE}]
    assert readers["policy"]["bindings"] == [{"members": [member], "role": READER}]
    cluster = create["cluster"]
    [pool] = cluster["nodePools"]
    assert (cluster["locations"], pool["initialNodeCount"]) == (list(ZONES[:3]), 2)
    assert (cluster["resourceLabels"], pool["config"]["serviceAccount"]) == (mark, SETTINGS.node_account)
    assert pool["upgradeSettings"] == {"maxSurge": 0, "maxUnavailable": 1}
    assert cluster["networkConfig"]["defaultEnablePrivateNodes"]
    endpoints = cluster["controlPlaneEndpointsConfig"]["ipEndpointsConfig"]
    assert endpoints == {"enabled": True, "authorizedNetworksConfig": {"enabled": False}}
    assert labels["labels"] == mark | {"kube-flask-database": "kube-flask"}


def test_up_the_node_faults_and_down(
    google: GoogleApis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(cli.publish, "by_content", Tools.wanted)
    monkeypatch.setattr(cli.docker, "ensure_for_builds", lambda shell, settings: "running")
    monkeypatch.setitem(cli.AFTER, "todo", lambda shell, settings: "skipped")
    google.images += Tools.wanted(None, None, SETTINGS.registry).values()
    # GKE copies the cluster's label to every disk that a node attaches.
    for name in ("pvc-0", "another-application"):
        labels = {"made-by-kube-flask": "kube-flask"}
        google.disks[name] = google.zonal(ZONES[0], "disks", name, sizeGb="20", labels=labels)
    on = *ON, f"--kubectl={tmp_path / 'kubectl'}"
    up = ["up", *on, "--images=build", "--private-nodes"]

    assert main(up) == 0
    check_up(changes(google))

    nodes, node = GkeNodes(CommandRunner(), SETTINGS), f"node-{ZONES[1]}"
    nodes.kill(node)
    google.instances[node]["status"] = "TERMINATED"
    nodes.start(node)
    nodes.recreate(node)
    assert all(f"/zones/{ZONES[1]}/" in one.line for one in google.changes)
    assert changes(google) == {
        "POST compute reset": {},
        "POST compute start": {},
        "POST compute recreateInstances": {"instances": [google.instances[node]["selfLink"]]},
    }

    (tmp_path / "kubectl.unreachable").touch()
    capsys.readouterr()
    assert main(["down", *on, "--yes", "--delete-disks"]) == 0
    assert "The API server cannot be reached" in capsys.readouterr().out
    assert list(changes(google)) == [
        "DELETE container kube-flask",
        "DELETE compute pvc-0",
        f"POST cloudresourcemanager {SETTINGS.project}:setIamPolicy",
        f"DELETE iam {SETTINGS.node_account}",
        "DELETE artifactregistry kube-flask",
    ]
    assert not google.policies["cloudresourcemanager"].get("bindings")
    assert list(google.disks) == ["another-application"]
