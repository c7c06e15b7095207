"""A name that is not a setting, or a mistyped value, is refused with what to write instead."""

import re
from pathlib import Path

import pytest

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.hints import BITNAMI_PAGE, SYNONYMS, why_foreign
from kube_flask.synth.settings.load import UsageError, load, settings_of

CHART = "contains Helm values, not settings; `kube-flask import FILE` translates"
HINTS = {
    "storage: {wal: {size: 5Gi}}": "storage.wal is not supported; data and WAL share one volume",
    "ldap: {enabled: true}": "ldap is not supported; declare `roles`",
    "postgres: {initdbScripts: {}}": "is not supported; declare `databases`",
    "databases: {shop: {init_sql: x}}": "is not supported; declare `databases`",
    "postgres: {majorVersion: 18}": "set the major version in postgres.version",
    "backup: {schedule: '0 3 * * *'}": "is not supported; set the intervals backup.every_h",
    "backup: {storageClass: cold}": "is not supported; the backup volume uses storage.class_name",
    "roles: {ci: {superuser: true}}": "roles.ci.superuser is not supported; set `createdb` or `createrole`",
    "postgres: {sidecars: []}": "use `patches`",
    "pgpool: {extraEnvVars: []}": "use `patches`",
    "todo: {pods: {affinity: {}}}": "use `patches`",
    "commonLabels: {team: db}": "use `patches`",
    "backup: {ca_secret: corp}": "put the CA as ca.crt into the Secret of backup.credentials",
    "pgpool: {pooled_reset: false}": "port 6432 needs no reset",
    "backup: {path_style: true}": "path style is used automatically",
    "postgres: {resources: {limits: {}}}": "cpu_limit and memory_limit for limits",
    "postgres: {nodeSelector: {}}": "did you mean postgres.pods.node_selector?",
    "postgresql: {nodes: 5}": "did you mean postgres?",
    "fullnameOverride: shop": "`kube-flask import FILE` translates",
    "global: {storageClass: ssd}": CHART,
    "pgpool: {replicaCount: 2}\npersistence: {size: 8Gi}": CHART,
    "replicaCount: 1\npersistence: {size: 200Gi}\npostgresql-ha: {postgresql: {replicaCount: 3}}": CHART,
    "postgresqlha: {enabled: true}": CHART,
    "apiVersion: argoproj.io/v1alpha1\nkind: Application": "`kube-flask import FILE` translates",
    "pgpool: {numInitChildren: 64}": "did you mean postgres.parameters.max_connections?",
    "postgres: {parameters: {max_connections: 5000}}": "raise it or lower postgres.parameters.max_connections",
    "postgres: {parameters: {synchronous_commit: remote_apply}}": "pgpool-rw sends every read to the primary",
    "roles: {shop: {existingSecret: login}}": "create the Secret db-shop yourself",
    "patches: {Secret/db-shop: {metadata: {labels: {a: b}}}}": "create db-shop yourself, and for copies use roles.",
    "databases: {shop: {namespaces: [web]}}": "with roles.shop.namespaces",
    "roles: {report: {access: {shop.sales: read}}}": "access covers a whole database",
    "roles: {report: {access: read}}": "such as {shop: read}",
    "replica: {enabled: true}": "a standby `site`; see docs/how-to/standby-site.md",
    "standby: {s3_wal_path: x}": "a standby `site`; see docs/how-to/standby-site.md",
    "apiVersion: v1\nkind: ConfigMap": "is a Kubernetes manifest",
    "tls: {mode: required}": "(did you mean require?)",
    "tls: {mode: off}": "is a word that YAML reads as false; write prefer or",
    "preset: [gke]": "preset is ['gke']; write ",
    "databases: [{name: shop}]": "databases is a list; write {NAME: {}}",
    "databases: 5\ndatabases.shop: {}": "databases is 5; write a map",
    "databases: {shop: {locale: en_UK.UTF-8}}": "does not exist; the countries of en are AG AU",
    "backup: {kind: volume, keep_d: 030}": "is 030, which YAML reads as the octal number 24",
    "postgres.nodes: 3\npostgres: {nodes: 5}": "postgres.nodes is given twice",
}


@pytest.mark.parametrize("text", HINTS)
def test_the_error_says_what_to_write(text, tmp_path):
    (tmp_path / "my.yaml").write_text(text)
    with pytest.raises(UsageError, match=re.escape(HINTS[text])):
        load(file=tmp_path / "my.yaml")


def test_every_suggestion_exists():
    assert set(SYNONYMS) - set(settings_of(Settings)) == {"postgres.parameters.max_connections"}
    assert (Path(__file__).parents[2] / BITNAMI_PAGE).exists()


def test_no_setting_is_taken_for_a_value_of_the_chart():
    names = settings_of(Settings)
    assert why_foreign(dict.fromkeys(names)) == ""
