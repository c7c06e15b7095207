"""The chart's values are found in every kind of file that holds them."""

import textwrap

import pytest

from kube_flask.commands.import_.files import release_in
from kube_flask.commands.import_.values import at
from kube_flask.synth.settings.sources import UsageError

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
        spec(HELM_RELEASE.replace("git", name), f"chartRef: {{name: postgresql-ha}}\nvalues: {{a: {name}}}")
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
        (
            "postgresql:\n  password: *hunter2",
            "is not valid YAML at line 2, column 13: found undefined alias$",
        ),
        ("postgresql:\n\tpassword: hunter2", r"line 2, column 1: found character '\\t'"),
        ("postgresql:\n  password: !hunter2", "line 2, column 13: could not determine"),
        ("postgresql:\n  password:\u00a0hunter2", "line 2 has a no-break space"),
        ("password: {{ hunter2 }}", "render it first"),
        ("a: &a [*a]", "is inside its own anchor"),
    ],
)
def test_other_files_are_refused_without_quoting_them(read, text, message):
    with pytest.raises(UsageError, match=message) as raised:
        read(text)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("patch_metadata", ["{name: git, namespace: flux}", "{name: git}"])
@pytest.mark.parametrize("name", ["", "orders"])
def test_a_kustomize_patch_is_merged_into_its_release(read, patch_metadata, name):
    base = spec(
        HELM_RELEASE, f"releaseName: orders\nchart: {{spec: {{chart: postgresql-ha}}}}\nvalues: {OWN}"
    )
    head = HELM_RELEASE.replace("{name: git, namespace: flux}", patch_metadata)
    patch = spec(head, "values: {persistence: {size: 50Gi}}")
    release = read(base, patch, "{kind: Kustomization, resources: [a]}", name=name)
    assert (release.name, release.namespace) == ("orders", "flux")
    assert release.values == {"postgresql": {"replicaCount": 5}, "persistence": {"size": "50Gi"}}


def test_releases_of_one_name_are_chosen_by_their_namespace(read):
    first = spec(HELM_RELEASE, f"values: {OWN}")
    second = first.replace("namespace: flux", "namespace: web").replace("5", "7")
    with pytest.raises(UsageError, match="namespaces flux and web; choose one with --namespace"):
        read(first, second, name="git")
    assert at(read(first, second, namespace="web").values, "postgresql.replicaCount") == 7


@pytest.mark.parametrize(
    ("file", "text", "advice"),
    [
        (
            "kustomization.yaml",
            "{kind: Kustomization, helmCharts: [{name: a}]}",
            "kustomize build --enable-helm",
        ),
        ("helmfile.yaml", "releases: [{name: a, chart: bitnami/postgresql-ha}]", "helmfile template"),
        (
            "k3s.yaml",
            "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: a}}",
            "helm template",
        ),
        ("main.tf", 'resource "helm_release" "a" {\n  name = "a"\n}', "Terraform file; read the running"),
    ],
)
def test_another_tools_file_is_refused_with_what_to_pass_instead(tmp_path, file, text, advice):
    (tmp_path / file).write_text(text)
    with pytest.raises(UsageError, match=advice):
        release_in([tmp_path / file])


@pytest.mark.parametrize(
    "text",
    [
        spec(APPLICATION, "source: {chart: postgresql-ha, helm: {parameters: [{value: x, name: DEEP}]}}"),
        spec(HELM_RELEASE, "valuesFrom: [{kind: ConfigMap, name: a, targetPath: DEEP}]")
        + "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {values.yaml: x}}",
    ],
)
def test_a_dotted_name_of_a_thousand_levels_is_refused(read, text):
    with pytest.raises(UsageError, match="nested too deeply"):
        read(text.replace("DEEP", ".".join("a" * 1100)))
