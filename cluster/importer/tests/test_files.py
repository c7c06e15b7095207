"""The chart's values are found in every kind of file that holds them."""

import textwrap

import pytest

from cluster.importer.files import release_in
from cluster.importer.values import at
from synth.settings.sources import UsageError

OWN = "{postgresql: {replicaCount: 5}}"
APPLICATION = """
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: git}
spec:
  destination: {namespace: web}
"""
HELM_RELEASE = """
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: git, namespace: flux}
spec:
"""


@pytest.fixture
def read(tmp_path):
    def of(*texts, **options):
        files = [tmp_path / f"{number}.yaml" for number in range(len(texts))]
        for file, text in zip(files, texts, strict=True):
            file.write_text(text)
        return release_in(files, **options)

    return of


def spec(head, text):
    return head + textwrap.indent(textwrap.dedent(text), "  ")


@pytest.mark.parametrize(
    ("text", "key", "service"),
    [
        (OWN, "", "git-postgresql-ha-pgpool"),
        (f"USER-SUPPLIED VALUES:\n{OWN[1:-1]}", "", "git-postgresql-ha-pgpool"),
        (f"replicaCount: 1\npostgresql-ha: {OWN}", "postgresql-ha", "git-postgresql-ha-pgpool"),
        (f"postgresql: {{auth: {{database: a}}}}\ndb: {OWN}", "db", "git-db-pgpool"),
        (f"postgresql: {OWN}", "postgresql", "git-postgresql-pgpool"),
        (f"gitea: {{postgresql-ha: {OWN}}}", "gitea.postgresql-ha", "git-postgresql-ha-pgpool"),
        (f"a: {{enabled: false, pgpool: {{replicaCount: 1}}}}\nb: {OWN}", "b", "git-b-pgpool"),
        ("postgresql: {replicaCount: 5, pgpool: {replicaCount: 2}}", "", "git-postgresql-ha-pgpool"),
        ("postgresql: {replicaCount: 3, replicaCount: 5}\nnameOverride: gi", "", "git-pgpool"),
        (f"{OWN[1:-1]}\nfullnameOverride: '{{{{ .Release.Name }}}}-db'", "", "git-db-pgpool"),
    ],
)
def test_the_values_are_found_and_give_the_charts_names(read, text, key, service):
    release = read(text, name="git")
    assert (release.key, release.text("postgresql.replicaCount"), release.named("pgpool")) == (
        key,
        "5",
        service,
    )


def test_later_files_win_and_a_parents_global_wins_over_the_subcharts(read):
    first = "postgresql-ha: {global: {postgresql: {username: a, database: shop}}, persistence: {size: 1Gi}}"
    release = read(first, "global: {postgresql: {username: b}}\npostgresql-ha: {persistence: {size: 9Gi}}")
    assert release.values == {
        "global": {"postgresql": {"username": "b", "database": "shop"}},
        "persistence": {"size": "9Gi"},
    }


def test_the_chart_file_gives_the_alias_and_the_version(tmp_path):
    (tmp_path / "Chart.yaml").write_text("dependencies: [{name: postgresql-ha, alias: db, version: 9.x}]")
    (tmp_path / "values.yaml").write_text("persistence: {size: 200Gi}\ndb: {persistence: {size: 9Gi}}")
    release = release_in([tmp_path / "values.yaml"])
    assert (release.text("persistence.size"), release.version) == ("9Gi", "9.x")
    assert release.password_key("postgres") == "postgresql-password"


def test_an_application_gives_the_names_and_its_parameters_win(read):
    source = r"""
    sources:
      - {repoURL: "https://git.example.org/values", ref: values}
      - {chart: redis, helm: {values: "replica: {replicaCount: 9}"}}
      - chart: postgresql-ha
        targetRevision: 14.2.1
        helm:
          releaseName: db
          valueFiles: [values-production.yaml, $values/db.yaml]
          values: "clusterDomain: ignored"
          valuesObject: {postgresql: {replicaCount: 3, database: shop}}
          parameters:
            - {name: postgresql.replicaCount, value: "5"}
            - {name: 'pgpool.podLabels.example\.org/team', value: "1", forceString: true}
            - {name: "pgpool.tolerations[0].key", value: db}
    """
    with pytest.raises(UsageError, match=r"takes values from \$values/db.yaml; add them as further files"):
        read(spec(APPLICATION, source))
    release = read(spec(APPLICATION, source), "postgresql: {database: other, username: shop}")
    assert (release.name, release.namespace, release.version) == ("db", "web", "14.2.1")
    assert release.values == {
        "postgresql": {"database": "shop", "username": "shop", "replicaCount": 5},
        "pgpool": {"podLabels": {"example.org/team": "1"}, "tolerations": [{"key": "db"}]},
    }


def test_an_application_of_a_parent_chart_warns_of_that_charts_defaults(read):
    source = f"source: {{chart: gitea, targetRevision: 9.0.0, helm: {{values: 'postgresql-ha: {OWN}'}}}}"
    release = read(spec(APPLICATION, source))
    assert (release.name, release.key, release.version) == ("git", "postgresql-ha", "")
    assert "The parent chart's own values.yaml" in release.notes[0]


def test_a_helm_release_merges_its_config_maps(read):
    own = """
    targetNamespace: web
    chart: {spec: {chart: postgresql-ha, version: ">=16"}}
    valuesFrom:
      - {kind: ConfigMap, name: db}
      - {kind: ConfigMap, name: db, valuesKey: size, targetPath: persistence.size}
      - {kind: Secret, name: login, targetPath: postgresql.password}
      - {kind: Secret, name: more}
    values: {postgresql: {replicaCount: 5}}
    """
    data = "{size: 9Gi, values.yaml: 'postgresql: {replicaCount: 1, database: shop}'}"
    config_map = f"---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: db}}, data: {data}}}"
    release = read(spec(HELM_RELEASE, own), config_map)
    assert (release.name, release.namespace) == ("web-git", "web")
    assert release.values == {
        "postgresql": {"replicaCount": 5, "database": "shop"},
        "persistence": {"size": "9Gi"},
    }
    assert release.notes == ("The Secret more holds more values, which were not read.",)
    with pytest.raises(UsageError, match="takes values from the ConfigMap db"):
        read(spec(HELM_RELEASE, own))


def test_one_of_several_releases_is_chosen_by_name(read):
    texts = [
        spec(HELM_RELEASE, f"releaseName: {name}\nchartRef: {{name: postgresql-ha}}\nvalues: {{a: {name}}}")
        for name in ("one", "two")
    ]
    with pytest.raises(UsageError, match="has the releases one and two; choose one with --release"):
        read(*texts)
    assert at(read(*texts, name="two").values, "a") == "two"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no values of"),
        ("auth: {database: shop}\npersistence: {size: 8Gi}", "has no values of"),
        ("postgresql: {auth: {database: shop}}", "has no values of"),
        ("pgpool: {replicas: 2}\npostgres: {nodes: 3}", "has no values of"),
        ("postgresql-ha: {enabled: false}", "is disabled under postgresql-ha"),
        (f"a: {OWN}\nb: {OWN}", "under a and b; choose one with --key"),
        ("- a", "contains a list"),
        ("postgresql:\n  password: *hunter2", "is not valid YAML at line 2, column 13$"),
        ("postgresql:\n\tpassword: hunter2", "indent with spaces"),
        ("password: {{ hunter2 }}", "render it first"),
        ("a: &a [*a]", "is inside its own anchor"),
    ],
)
def test_other_files_are_refused_without_quoting_them(read, text, message):
    with pytest.raises(UsageError, match=message) as raised:
        read(text)
    assert "hunter2" not in str(raised.value)
