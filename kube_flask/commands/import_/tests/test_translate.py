"""Values become valid settings, and every key gets a verdict."""

import pytest
import yaml

from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.report import remarks_of, report
from kube_flask.commands.import_.translate import translate
from kube_flask.commands.import_.values import leaves, parents
from kube_flask.synth.settings.load import from_mapping

UNVERIFIED = "sslmode=prefer require_auth=scram-sha-256,md5,none"
SHOP = "postgresql: {username: shop, database: shop}"


def translated(text, **release):
    draft = translate(
        Release(yaml.safe_load(text), "values.yaml", **{"name": "old", "namespace": "web"} | release)
    )
    return draft, from_mapping(draft.settings(), lambda line: None)


def test_a_release_gets_its_move_and_keeps_its_names():
    draft, _ = translated(f"global: {{{SHOP}}}\npostgresql: {{username: ignored}}")
    secret = "old-postgresql-ha-postgresql"
    assert draft.settings() == {
        "namespace": "web",
        "todo": {"enabled": False},
        "databases": {"shop": {}},
        "roles": {
            "shop": {
                "createdb": True,
                "password_from": {"secret": secret, "key": "password"},
                "secret_name": secret,
            }
        },
        "postgres": {"nodes": 3},
        "pgpool": {
            "replicas": 2,
            "extra_service": "old-postgresql-ha-pgpool",
            "extra_service_port_name": "postgresql",
        },
        "anti_affinity": "soft",
        "storage": {"size": "8Gi"},
        "tls": {"mode": "prefer"},
        "move": {
            "from": "host=old-postgresql-ha-postgresql-headless.web.svc.cluster.local user=repmgr"
            f" {UNVERIFIED}",
            "secret": secret,
            "secret_key": "repmgr-password",
            "probe_role": "shop",
            "pause": True,
            "service_selector": {
                "app.kubernetes.io/name": "postgresql-ha",
                "app.kubernetes.io/instance": "old",
                "app.kubernetes.io/component": "pgpool",
            },
        },
    }


SETTINGS = {
    "postgresql: {replicaCount: 2}": {"postgres.nodes": 3},
    "postgresql: {replicaCount: '1'}": {"postgres.nodes": 1, "pgpool.replicas": 1},
    "{}": {"move.databases": {"app": "postgres"}, "move.secret_key": "password", "move.create_owner": True},
    "postgresql: {database: shop}": {"databases": {"shop": {"owner": "app"}}, "move.databases": None},
    "postgresql: {username: shop, database: Shop}": {"move.databases": {"shop": "Shop"}},
    "postgresql: {username: Shop}": {"databases": None, "move": None},
    "postgresql: {existingSecret: login}": {
        "roles.app.password_from.secret": "login",
        "roles.app.secret_name": None,
    },
    "postgresqlImage: {tag: 14.1.0}": {"roles.app.secret_keys": {"postgresql-password": "password"}},
    "postgresqlImage: {debug: true}": {"move.pause": True},
    "{postgresql: {image: {tag: 11.9.0}}, persistence: {size: 1Ti}}": {"move.pause": True},
    "postgresql: {image: {tag: 18.0.0}}": {"postgres.version": 18},
    "fullnameOverride: postgres": {"name": "new", "pgpool.extra_service": "postgres-pgpool"},
    "{namespaceOverride: db, clusterDomain: a.b, postgresql: {containerPort: 5544}}": {
        "move.from": "host=old-postgresql-ha-postgresql-headless.db.svc.a.b port=5544 user=postgres"
        f" {UNVERIFIED}"
    },
    "pgpool: {customUsers: {usernames: report}}": {"roles.report.password_from.key": "passwords"},
    "pgpool: {customUsers: {usernames: 'a;b'}}": {
        "roles.a": {"databases": ["app"]},
        "roles.b.databases": ["app"],
    },
    'postgresql: {initdbScripts: {a.sql: "-- CREATE USER no;\\ncreate user Bi; CREATE DATABASE bi_db OWNER bi;"}}': {
        "roles.no": None,
        "databases.bi_db.owner": "bi",
        "move.databases": {"app": "postgres", "bi_db": "bi_db"},
    },
    "postgresql: {initdbScripts: {a.sql: 'CREATE ROLE a; CREATE ROLE b WITH LOGIN CREATEROLE;'}}": {
        "roles.a": {"login": False, "databases": ["app"]},
        "roles.b": {"createrole": True, "databases": ["app"]},
    },
    "{global: {defaultStorageClass: a}, persistence: {storageClass: b, size: 1Gi}}": {
        "storage": {"size": "3Gi", "class_name": "b"}
    },
    "postgresql: {maxConnections: 9, extendedConf: \"max_connections=400\\nshared_buffers = '1GB' # a\\nfsync off\"}": {
        "postgres.parameters": {"max_connections": 400},
        "postgres.shared_buffers_mb": 1024,
    },
    "postgresql: {extraEnvVars: [{name: POSTGRESQL_TIMEZONE, value: UTC}], extendedConf: {workMem: 8MB}}": {
        "postgres.parameters": {"timezone": "UTC", "work_mem": "8MB"}
    },
    "postgresql: {maxConnections: 5000}": {"postgres.resources.memory_limit": "10688Mi"},
    "postgresql: {resources: {limits: {memory: 256Mi}}}": {
        "postgres.resources": {"memory": "256Mi", "memory_limit": "704Mi"}
    },
    "postgresql: {resources: {limits: {memory: 8Gi}}}": {"postgres.parameters": None},
    "postgresql: {resources: {requests: {memory: 1GB, cpu: 1}}}": {"postgres.resources": {"cpu": "1"}},
    "postgresql: {resourcesPreset: large}": {"postgres.resources.memory": "2Gi"},
    "postgresql: {podAntiAffinityPreset: hard}": {"anti_affinity": "hard"},
    "postgresql: {podLabels: {app.kubernetes.io/part-of: a, team: 1}}": {
        "postgres.pods.labels": {"team": "1"}
    },
    "service: {type: LoadBalancer, annotations: {metallb.io/loadBalancerIPs: 10.0.0.1, a/internal: true}}": {
        "pgpool.service_annotations": {"a/internal": "true"}
    },
    "service: {type: LoadBalancer}": {"pgpool.service_type": None},
    "service: {type: LoadBalancer, loadBalancerSourceRanges: [0.0.0.0/0]}": {
        "pgpool.service_type": "LoadBalancer"
    },
    "pgpool: {networkPolicy: {allowExternal: false}}": {"network": {"policies": "all", "clients": ["web"]}},
    "networkPolicy: {allowExternal: false}": {"network": None},
    "metrics: {serviceMonitor: {enabled: true}}": {"monitoring": None},
    "backup: {enabled: true}": {"backup": {"kind": "volume", "size": "8Gi"}},
}


@pytest.mark.parametrize("text", SETTINGS)
def test_values_give_these_valid_settings_and_each_key_is_listed(text):
    draft, _ = translated(text)
    assert {name: draft.value(name) for name in SETTINGS[text]} == SETTINGS[text]
    listed = report(draft, [], [], lists_all=True)
    assert all(any(one in listed for one in parents(key)) for key, _ in leaves(draft.release.values))


@pytest.mark.parametrize(("children", "poolers"), [(32, 1), (64, 2), (100, 3), (500, 2)])
def test_each_pooler_accepts_as_many_clients_as_before(children, poolers):
    _, settings = translated(f"pgpool: {{numInitChildren: {children}, replicaCount: {poolers}}}")
    assert children <= settings.num_init_children < children + 15


@pytest.mark.parametrize(
    ("text", "verdict", "why"),
    [
        ("ldap: {enabled: true}", "unsupported", "log in with the passwords"),
        ("ldap: {uri: a}", "unnecessary", "not enabled"),
        ("postgresql: {pgHbaTrustAll: true}", "unsupported", "needs a password"),
        ("postgresql: {pgHbaTrustAll: false}", "unnecessary", "not enabled"),
        ("postgresql: {pgHbaConfiguration: host all all 0.0.0.0/0 md5}", "unnecessary", "from anywhere"),
        (
            "postgresql: {pgHbaConfiguration: hostssl all all 10.0.0.0/8 md5}",
            "unsupported",
            "restricts logins",
        ),
        (
            "postgresql: {extendedConf: synchronous_commit = remote_apply}",
            "unsupported",
            "read their own writes",
        ),
        ("postgresql: {sharedPreloadLibraries: 'pgaudit, repmgr'}", "unnecessary", "always loaded"),
        ("postgresql: {sharedPreloadLibraries: pg_cron}", "unsupported", "postgresql-17-cron"),
        ("postgresql: {replicaCount: three}", "unsupported", "not a whole number"),
        ("postgresql: {podAntiAffinitypreset: hard}", "unnecessary", "no such value"),
        ("service: {ports: {postgresql: 5555}}", "unsupported", "port 5432"),
        ("witness: {sidecars: [a]}", "unnecessary", "need no witness"),
    ],
)
def test_a_key_without_a_setting_has_its_reason(text, verdict, why):
    [remark] = remarks_of(translated(text)[0])
    assert remark.verdict == verdict
    assert why in remark.why


def test_no_password_reaches_the_settings_or_the_report():
    draft, _ = translated("""
    global: {postgresql: {password: hunter2}, pgpool: {adminPassword: hunter2}}
    commonAnnotations: {a/url: "postgres://a:hunter2@b/c", a/api-key: hunter2}
    ldap: {enabled: true, bindpw: hunter2}
    pgpool: {customUsers: {usernames: a, passwords: hunter2}, sidecars: [{env: [{name: A, value: hunter2}]}]}
    postgresql:
      postgresPassword: hunter2
      extraEnvVars: [{name: A, value: hunter2}]
      initdbScripts: {a.sql: "CREATE USER b PASSWORD 'hunter2'"}
      pgHbaConfiguration: host all all all ldap ldapbindpasswd=hunter2
      extendedConf: |
        app.jwt_secret = hunter2
        app.dsn = 'host=a password=hunter2'
        primary_conninfo = 'password=hunter2'
        broken = password hunter2
    """)
    assert "hunter2" not in f"{draft.settings()} {report(draft, [], [])}"


def test_without_the_releases_name_there_is_no_move():
    draft, _ = translated(SHOP, name="")
    assert (draft.value("move"), draft.value("roles")) == (None, {"shop": {"createdb": True}})
    assert "--release NAME" in report(draft, [], [])


@pytest.mark.parametrize(
    ("values", "advice"),
    [
        ("backup: {enabled: true}", "deletes the volume with its dumps"),
        ("service: {type: NodePort}", "ends the chart's external address"),
        ("pgpool: {tls: {enabled: true}}", "clients must not require it"),
        ("postgresql: {tls: {enabled: true}}", "must trust each beforehand"),
        ("service: {ports: {postgresql: 6543}}", "replaces the Service's port 6543"),
        ("pgpool: {containerPorts: {postgresql: 5433}}", "listen on 5432, not on 5433"),
        ("postgresql: {networkPolicy: {allowExternal: false}}", "-postgresql-client: true"),
        ("networkPolicy: {enabled: true, allowExternal: false}", "-postgresql-ha-client: true"),
        ("namespaceOverride: other", "must be in other"),
    ],
)
def test_the_report_names_what_a_step_would_break(values, advice):
    def printed(text):
        draft, _ = translated(text)
        return " ".join(report(draft, [], []).split())

    assert advice in printed(values)
    assert advice not in printed(SHOP)


@pytest.mark.parametrize(("instances", "is_proposed"), [(1, False), (3, True)])
def test_node_local_poolers_are_proposed_for_a_highly_available_release(instances, is_proposed):
    draft, settings = translated(f"postgresql: {{replicaCount: {instances}}}")
    text = " ".join(report(draft, [], []).split())
    # The chart's number of poolers is imported, and would leave a node without one.
    assert (
        "`pgpool.node_local` prevents that, with one of `pgpool.replicas` for each node" in text
    ) is is_proposed
    assert not settings.pgpool.node_local
