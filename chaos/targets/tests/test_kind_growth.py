"""Changing the number of instances, with a shell script in place of kubectl."""

import json

from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind_growth import MANAGER, InstanceScaler


def members_with(script, tmp_path, monkeypatch):
    monkeypatch.setattr(Settings, "kubectl", ("sh", "-c", script, "kubectl"))
    return InstanceScaler(Settings(root=tmp_path, cache=tmp_path), None, None)


def test_scaling_patches_the_replicas_and_gives_up_field_ownership(tmp_path, monkeypatch):
    live = {
        "metadata": {"managedFields": [{"manager": "kubectl"}, {"manager": MANAGER}]},
        "data": {"ha.json": json.dumps({"members": ["postgres-0.x"]})},
    }
    (tmp_path / "live").write_text(json.dumps(live))
    members_with(f'echo "$*" >> {tmp_path}/calls; cat {tmp_path}/live', tmp_path, monkeypatch).want(5)
    *_, scale, get, disown = (tmp_path / "calls").read_text().splitlines()
    assert scale.endswith('--patch={"spec": {"replicas": 5}}')
    assert get == "--namespace=kube-flask get statefulset/postgres --show-managed-fields --output=json"
    assert disown.endswith('"managedFields": [{"manager": "kubectl"}]}}')


def test_waiting_for_a_status_retries_a_failed_kubectl(tmp_path, monkeypatch):
    monkeypatch.setattr("kube_flask.chaos.targets.kind_growth.STATUS_EVERY_S", 0)
    script = f"""mkdir {tmp_path}/failed-once && exit 1; echo '{{"healthy": true}}'"""
    assert members_with(script, tmp_path, monkeypatch).wait(lambda status: status["healthy"])
