"""How `kube-flask status` and `deploy` choose a pod for `ha`, and read its output."""

import json

import pytest

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell
from kube_flask.installation.installation import Installation
from kube_flask.installation.status import ha_status, is_standby_site, problems


@pytest.mark.parametrize(
    ("ha_site_status", "expected"),
    [
        ("""echo '{"phase": "standby"}'""", True),
        ("""echo 'WARNING ha.net: 403 {}'; echo '{"phase": "standby"}'""", True),
        ("""echo '{"phase": "activating"}'""", False),
        ("echo \"invalid choice: 'site'\" >&2; exit 2", False),
    ],
)
def test_only_the_phase_standby_counts(ha_site_status, expected):
    script = f'case "$*" in get*) echo pod/postgres-0 ;; *"ha site status") {ha_site_status} ;; esac'
    assert is_standby_site(Kubectl(program=("sh", "-c", script, "kubectl")), "--selector=x") is expected


@pytest.mark.parametrize(("code", "tried"), [(1, 3), (2, 1)])
def test_one_pod_answers_for_the_settings(code, tried, tmp_path):
    script = f'case "$*" in get*) echo a b c ;; *) echo >> {tmp_path}/calls; exit {code} ;; esac'
    assert not is_standby_site(Kubectl(program=("sh", "-c", script, "kubectl")), "--selector=x")
    assert (tmp_path / "calls").read_text().count("\n") == tried


@pytest.mark.parametrize(
    ("pods", "first"),
    [
        ("pod/a,True,True pod/b,True,True", "pod/a"),
        ("pod/a,False,True pod/b,True,True", "pod/b"),
        ("pod/a,False,True pod/b,False,True pod/c,False,False", "pod/c"),
        ("pod/a,False,True", "pod/a"),
    ],
)
def test_pods_on_lost_nodes_are_tried_last(pods, first):
    script = f'case "$1" in get) echo {pods} ;; *) echo "$2" ;; esac'
    assert ha_status(Kubectl(program=("sh", "-c", script, "kubectl")), "--selector=x") == (first, True)


@pytest.mark.parametrize("roles", [2, 200])
def test_the_checks_list_each_kind_once_with_any_number_of_roles(roles, tmp_path):
    def listed(*objects):
        return json.dumps({"items": objects})

    def live(kind, version):
        metadata = {"name": "a", "namespace": "db", "labels": {}}
        return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": {}}

    secrets = [f"db-{number}" for number in range(roles)]
    kinds = {"Service": "", "CronJob": "batch", "ServiceAccount": ""}
    files = {
        "inventory.json": [{"kind": kind, "group": group, "name": "a"} for kind, group in kinds.items()],
        "objects.json": {"secrets": {"role": [*secrets, "db-deleted"]}},
    }
    answers = {
        "configmap": json.dumps({"data": {name: json.dumps(file) for name, file in files.items()}}),
        "services": listed(live("Service", "v1")),
        "cronjobs": listed(live("CronJob", "batch/v1")),
        "serviceaccount": "serviceaccount/a",
        "secret": "\n".join(secrets),
        "roles": listed(),
    }
    for first_kind, answer in answers.items():
        (tmp_path / first_kind).write_text(answer)
    script = f'cd {tmp_path}; echo "$3" >> calls; cat "${{3%%,*}}"'
    found = problems(Installation(("sh", "-c", script, "kubectl"), "db", "test"), Shell(tmp_path / "log"))
    assert [problem.what for problem in found] == ["missing: Secret db-deleted"]
    assert sorted((tmp_path / "calls").read_text().split()) == [
        "configmap",
        "cronjobs,networkpolicies,poddisruptionbudgets,roles,rolebindings",
        "roles,rolebindings",
        "secret",
        "serviceaccount",
        "services,statefulsets,deployments,jobs,pods,persistentvolumeclaims",
    ]
