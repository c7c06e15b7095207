"""A running release is read from its objects, without a Helm release Secret."""

import base64
import gzip
import json

import pytest
import yaml

from kube_flask.base.kubectl import KubectlError
from kube_flask.commands.import_.live import live_release
from kube_flask.synth.settings.sources import UsageError

OBJECTS = """
kind: StatefulSet
metadata:
  name: git-db-postgresql
  namespace: web
  labels: {app.kubernetes.io/instance: application, helm.sh/chart: db-16.3.4}
spec:
  replicas: 5
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  volumeClaimTemplates: [{spec: {storageClassName: fast, resources: {requests: {storage: 20Gi}}}}]
  template:
    metadata: {labels: {app.kubernetes.io/instance: git, role: data, team: a}}
    spec:
      containers:
        - name: postgresql
          image: example.org/postgresql-repmgr:16.4.0-debian-12-r1
          resources: {requests: {cpu: 250m, memory: 256Mi}, limits: {cpu: 375m, memory: 384Mi}}
          startupProbe: {}
          env:
            - {name: REPMGR_PARTNER_NODES, value: a}
            - {name: POSTGRES_USER, value: gitea}
            - {name: POSTGRES_PASSWORD, value: hunter2}
            - {name: POSTGRESQL_MAX_CONNECTIONS, value: "300"}
            - {name: POSTGRESQL_TIMEZONE, value: UTC}
      volumes:
        - {name: postgresql-creds, secret: {secretName: login}}
        - {name: postgresql-extended-config, configMap: {name: more}}
---
{kind: ConfigMap, metadata: {name: more}, data: {override.conf: work_mem = 8MB}}
---
{kind: CronJob, metadata: {name: git-db-postgresql-pgdumpall}}
---
{kind: Service, metadata: {name: git-db-pgpool}, spec: {selector: {a: b}}}
---
kind: Deployment
metadata: {name: git-db-pgpool}
spec:
  replicas: 2
  template:
    spec:
      containers:
        - name: pgpool
          env: [{name: PGPOOL_POSTGRES_CUSTOM_USERS, valueFrom: {secretKeyRef: {name: users}}}]
---
{kind: StatefulSet, metadata: {name: plain-postgresql, namespace: web}}
"""


class Cluster:
    def get(self, kinds, scope):
        return {"items": [one for one in yaml.safe_load_all(OBJECTS) if one["kind"].lower() in kinds]}

    def try_run(self, *arguments):
        if arguments[1] == "secrets":
            return ""
        assert arguments[:4] == ("get", "secret", "users", "--namespace=web")
        return "report"


@pytest.mark.parametrize("name", ["git", "application", "git-db"])
def test_the_objects_give_the_values(name):
    release = live_release(Cluster(), name, "")
    assert (release.name, release.namespace, release.major, release.pgpool_labels) == (
        "git",
        "web",
        16,
        {"a": "b"},
    )
    assert release.values == {
        "fullnameOverride": "git-db",
        "backup": {"enabled": True},
        "persistentVolumeClaimRetentionPolicy": {"enabled": True, "whenDeleted": "Delete"},
        "persistence": {"size": "20Gi", "storageClass": "fast"},
        "pgpool": {"replicaCount": 2, "customUsersSecret": "users", "customUsers": {"usernames": "report"}},
        "postgresql": {
            "replicaCount": 5,
            "username": "gitea",
            "existingSecret": "login",
            "image": {"tag": "16.4.0-debian-12-r1"},
            "podLabels": {"team": "a"},
            "resourcesPreset": "micro",
            "maxConnections": "300",
            "extraEnvVars": [{"name": "POSTGRESQL_TIMEZONE", "value": "UTC"}],
            "extendedConf": "work_mem = 8MB",
            "extendedConfCM": "more",
            "startupProbe": {"enabled": True},
        },
    }


@pytest.mark.parametrize(
    ("kind_in_helms_record", "label", "is_users"),
    [
        ("Secret", "", False),
        ("Service", "db-16.3.4", True),
        ("", "db-16.3.4", False),
        ("", "", True),
        ("", "db-12.0.0", True),
        ("", None, False),
    ],
)
def test_an_existing_secret_may_have_the_charts_default_name(kind_in_helms_record, label, is_users):
    name = "git-db-postgresql"
    record = json.dumps({"manifest": f"---\nkind: {kind_in_helms_record}\nmetadata: {{name: {name}}}\n"})
    encoded = base64.b64encode(base64.b64encode(gzip.compress(record.encode()))).decode()

    class WithDefaultName(Cluster):
        def get(self, *arguments):
            return json.loads(json.dumps(super().get(*arguments)).replace('"login"', f'"{name}"'))

        def try_run(self, *arguments):
            if arguments[1] == "secrets":
                return encoded if kind_in_helms_record else ""
            return label if arguments[2] == name else super().try_run(*arguments)

    release = live_release(WithDefaultName(), "git", "web")
    assert (release.secret, release.values["postgresql"].get("existingSecret")) == (
        name,
        name if is_users else None,
    )
    assert ("postgresql" in release.missing_passwords) is not is_users


def test_an_unknown_release_gets_those_that_exist():
    with pytest.raises(
        UsageError, match=r"no release plain .*; choose from --release git-db --namespace web$"
    ):
        live_release(Cluster(), "plain", "web")


def test_a_refusal_of_the_cluster_is_one_error():
    class Refusing:
        def get(self, *arguments):
            raise KubectlError(arguments, "forbidden")

    with pytest.raises(UsageError, match="cannot read the release git: forbidden"):
        live_release(Refusing(), "git", "web")
