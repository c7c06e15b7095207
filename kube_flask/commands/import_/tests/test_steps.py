"""import writes every file of the migration, and commands that fit the release and its delivery."""

import re
import shlex
import subprocess
import tarfile
from pathlib import Path

import pytest
import yaml

from e2e.clients.page import sections
from kube_flask.__main__ import main
from kube_flask.commands.import_ import command
from kube_flask.commands.import_.values import at
from kube_flask.synth.settings.load import load

PAGE = sections(Path(__file__).parents[4] / "docs" / "how-to" / "bitnami.md")
ADD, SWITCH, REMOVE = "1. Add kube-flask", "2. Switch", "3. Remove the old chart"
NAMES = "--release", "db", "-n", "shop"
SHOP = "postgresql: {username: shop, database: shop, password: hunter2}"
APPLICATION = f"""apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {{name: db}}
spec:
  destination: {{namespace: shop}}
  source:
    repoURL: charts.example
    chart: postgresql-ha
    targetRevision: 14.3.7
    helm:
      values: |
        {SHOP}
      parameters: [{{name: pgpool.replicaCount, value: "3"}}]
"""
HELM_RELEASE = f"""apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {{name: db, namespace: shop}}
spec:
  chart:
    spec: {{chart: postgresql-ha, version: 14.3.7, sourceRef: {{kind: HelmRepository, name: bitnami}}}}
  valuesFrom: [{{kind: Secret, name: db, valuesKey: a, targetPath: postgresql.repmgrPassword}}]
  values:
    {SHOP}
"""


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "write", lambda *arguments: [])
    monkeypatch.setattr(command, "typed", str)
    write({"old/Chart.yaml": "{name: postgresql-ha, version: 14.3.7}", "old/templates/a.yaml": "a"})


@pytest.fixture
def _repository():
    subprocess.run(["git", "init", "--quiet", "--initial-branch=main"], check=True)
    subprocess.run(["git", "remote", "add", "origin", "https://me:hunter2@git.example/a.git"], check=True)


def write(files):
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(content)


def read(file, key):
    return at(yaml.safe_load(Path(file).read_text()), key)


def imported(files, *arguments):
    """Run import on the first file, and return the commands of each step."""
    write(files)
    assert main(["import", next(iter(files)), *arguments]) == 0
    found = {
        name: "".join(one.text for one in blocks)
        for name, blocks in sections(Path("migration/steps.md")).items()
    }
    subprocess.run(["bash", "-n"], input="".join(found.values()), text=True, check=True)
    return found


def edit(steps, *headings):
    """Run those commands of the steps that edit files."""
    for line in "".join(steps[one] for one in headings).splitlines():
        if line.startswith(("kube-flask import --apply", "kube-flask import --undo")):
            assert main(shlex.split(line.removesuffix(" &&"))[1:]) == 0


def test_the_manual_shows_the_commands_that_import_writes(capsys):
    arguments = shlex.split(PAGE["Import the release"][0].text)[3:]
    write({"old/Chart.yaml": "{name: postgresql-ha, version: 16.3.4}"})
    steps = imported({"values.yaml": SHOP}, *arguments, "--chart", "old")
    assert steps[ADD] == PAGE[ADD][0].text
    printed = capsys.readouterr().out
    assert all(line in printed for name in steps if name[0].isdigit() for line in steps[name].splitlines())


@pytest.mark.parametrize(
    ("size", "options", "way", "says"),
    [
        ("20Gi", [], "pause", "recommends --way pause"),
        ("21Gi", [], "online", "recommends --way online"),
        ("1Ti", ["--way", "pause"], "pause", "recommends --way online"),
        ("8Gi", ["--way", "online"], "online", "recommends --way pause"),
    ],
)
def test_the_size_of_the_volumes_decides_the_recommendation(capsys, size, options, way, says):
    steps = imported({"values.yaml": f"persistence: {{size: {size}}}"}, *NAMES, *options)
    assert f"{says}, because" in capsys.readouterr().out
    assert load(file=Path("my.yaml")).move.pause is (way == "pause")
    assert ("kube-flask move restart" in steps[SWITCH]) is (way == "online")


def test_an_old_version_cannot_move_online(capsys):
    write({"values.yaml": "postgresql: {image: {tag: 12.1.0}}"})
    assert main(["import", "values.yaml", *NAMES, "--way", "online"]) == 2
    assert "choose --way pause" in capsys.readouterr().err


def test_the_settings_of_each_step_are_valid_and_the_ways_back_restore_them(capsys):
    steps = imported({"values.yaml": "pgpool: {replicaCount: 3, customUsers: {usernames: a}}"}, *NAMES)
    assert "the user app and the database app instead of postgres" in capsys.readouterr().out
    before = Path("my.yaml").read_text()
    edit(steps, ADD, SWITCH)
    assert load(file=Path("my.yaml")).move.switch
    edit(steps, REMOVE)
    assert (read("my.yaml", "move"), read("my.yaml", "roles.a.password_from")) == (None, None)
    assert load(file=Path("my.yaml")).pgpool.extra_service == "db-postgresql-ha-pgpool"
    edit(steps, "Way back from step 3", "Way back from step 2")
    assert Path("my.yaml").read_text() == before
    assert "--set pgpool.replicaCount=3 " in steps["Way back from step 2"]


@pytest.mark.parametrize(
    ("values", "step", "option"),
    [
        ("persistentVolumeClaimRetentionPolicy: {enabled: true}", SWITCH, "whenDeleted=Retain"),
        ("pgpool: {networkPolicy: {allowExternalEgress: false}}", ADD, "allowExternalEgress=true"),
    ],
)
def test_a_step_sets_what_this_release_needs(values, step, option):
    assert option in imported({"values.yaml": values}, *NAMES, "--key", ".")[step]
    assert option not in imported({"values.yaml": SHOP}, *NAMES, "--force")[step]


@pytest.mark.parametrize(
    ("values", "version", "given"),
    [
        ("postgresql: {username: a}", "16.0.0", ""),
        ("postgresql: {username: a}", "15.3.13", "password repmgrPassword postgresPassword adminPassword"),
        ("postgresql: {username: a}", "15.3.12", "password repmgrPassword adminPassword"),
        ("global: {postgresql: {password: a}}", "14.3.7", "repmgrPassword adminPassword"),
        ("postgresql: {existingSecret: a}", "14.3.7", "adminPassword"),
    ],
)
def test_step_1_gives_an_old_chart_the_passwords_that_it_generated(values, version, given):
    commands = imported({"values.yaml": values}, *NAMES, "--chart-version", version)[ADD]
    assert re.findall(r'"(\w+)": \{\{index', commands) == given.split()
    assert ("--reuse-values -f migration/saved/" in commands) is bool(given)


def test_without_a_local_chart_step_1_pulls_the_installed_version():
    assert "--version 14.3.7 " in imported({"values.yaml": SHOP}, *NAMES, "--chart-version", "14.3.7")[ADD]
    assert (
        "helm\\.sh/chart" in imported({"values.yaml": SHOP}, *NAMES, "--chart-version", "14", "--force")[ADD]
    )


def test_an_archive_is_unpacked_only_within_the_folder():
    with tarfile.open("old.tgz", "w:gz") as archive:
        archive.add("old", "postgresql-ha")
        archive.add("old/Chart.yaml", "postgresql-ha/../../escaped")
    assert "helm pull" not in imported({"values.yaml": SHOP}, *NAMES, "--chart", "old.tgz")[ADD]
    assert Path("migration/chart/templates/a.yaml").read_text() == "a"
    assert not list(Path().rglob("escaped"))


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--chart", "values.yaml"], "is no chart"),
        (["--chart", "missing"], "cannot be read"),
        (["--chart", "old", "--chart-version", "14.3.8"], "but 14.3.8 is installed"),
    ],
)
def test_a_wrong_chart_is_refused(capsys, options, error):
    write({"values.yaml": SHOP})
    assert main(["import", "values.yaml", *NAMES, *options]) == 2
    assert error in capsys.readouterr().err
    assert not Path("my.yaml").exists()


def test_a_folder_of_the_user_is_not_written_to(capsys):
    write({"values.yaml": SHOP, "migration/steps.md": "mine", "my-migration/a": "mine"})
    assert main(["import", "values.yaml", *NAMES]) == 2
    assert "migration exists" in capsys.readouterr().err
    assert (Path("migration/steps.md").read_text(), Path("my.yaml").exists()) == ("mine", False)
    Path("my-migration/a").unlink()
    assert main(["import", "values.yaml", *NAMES]) == 0
    assert "--apply my-migration/step-2.yaml" in Path("my-migration/steps.md").read_text()
    assert [one.name for one in Path("migration").iterdir()] == ["steps.md"]


def test_a_copied_password_is_announced(capsys):
    imported({"old/values.yaml": SHOP}, *NAMES)
    assert "migration/chart/values.yaml is a copy of a file with passwords" in capsys.readouterr().out


def test_an_own_parent_chart_is_edited_in_place():
    chart = "name: shop\ndependencies:\n  - {name: postgresql-ha, alias: db, version: 14.3.7}\n"
    steps = imported({"values.yaml": f"db:\n  {SHOP}\n", "Chart.yaml": chart}, *NAMES)
    assert "--out charts/kube-flask" in steps[ADD]
    assert " /migration/ >> .helmignore" in steps[ADD]
    assert "add yours to `helm upgrade` with -f" in Path("migration/steps.md").read_text()
    assert "helm upgrade db . -n shop --reuse-values --set db.enabled=false " in steps[REMOVE]
    edit(steps, ADD, SWITCH, REMOVE)
    assert (read("values.yaml", "db.pgpool.replicaCount"), read("values.yaml", "db.enabled")) == (0, False)
    assert read("Chart.yaml", "dependencies")[0]["condition"] == "db.enabled"


def test_step_3_can_disable_a_subchart_that_chart_yaml_does_not_list(capsys):
    files = {"values.yaml": f"postgresql-ha:\n  {SHOP}\n", "Chart.yaml": "name: shop\n"}
    imported(files, *NAMES)
    assert "Make that the `condition`" in " ".join(capsys.readouterr().out.split())
    steps = imported(files | {"charts/postgresql-ha/Chart.yaml": "name: postgresql-ha"}, *NAMES, "--force")
    assert "`condition`" not in capsys.readouterr().out
    edit(steps, REMOVE)
    assert read("Chart.yaml", "dependencies") == [
        {"name": "postgresql-ha", "version": "*", "condition": "postgresql-ha.enabled"}
    ]
    edit(steps, "Way back from step 3")
    assert Path("Chart.yaml").read_text() == files["Chart.yaml"]


@pytest.mark.parametrize(
    ("content", "advice"), [(f"postgresql-ha: {{{SHOP}}}", "Add --chart"), (APPLICATION, "remote `origin`")]
)
def test_steps_that_would_be_wrong_are_not_written(capsys, content, advice):
    write({"values.yaml": content})
    assert main(["import", "values.yaml", *NAMES]) == 0
    assert advice in capsys.readouterr().out
    assert not Path("migration").exists()


@pytest.mark.usefixtures("_repository")
def test_an_application_gets_the_copy_as_its_source():
    steps = imported({"app.yaml": APPLICATION}, "--chart", "old")
    assert "hunter2" not in "".join(one.read_text() for one in Path("migration").rglob("*") if one.is_file())
    edit(steps, ADD, SWITCH)
    source = read("app.yaml", "spec.source")
    assert source.pop("helm")["parameters"][-1] == {"name": "pgpool.replicaCount", "value": "0"}
    assert source == {
        "repoURL": "https://git.example/a.git",
        "targetRevision": "main",
        "path": "migration/chart",
    }
    edit(steps, REMOVE)
    assert (read("app.yaml", "spec.source.path"), read("app.yaml", "spec.source.helm")) == (
        "charts/kube-flask",
        {},
    )
    edit(steps, *(f"Way back from step {one}" for one in (3, 2, 1)))
    assert Path("app.yaml").read_text() == APPLICATION


@pytest.mark.usefixtures("_repository")
def test_a_helm_release_gets_a_parent_chart():
    steps = imported({"db.yaml": HELM_RELEASE}, "--chart", "old")
    assert read("migration/chart/Chart.yaml", "dependencies")[0] == {
        "name": "postgresql-ha",
        "version": "14.3.7",
        "condition": "postgresql-ha.enabled",
    }
    edit(steps, ADD, SWITCH)
    spec = read("db.yaml", "spec")
    assert spec["values"] == {"postgresql-ha": yaml.safe_load(SHOP) | {"pgpool": {"replicaCount": 0}}}
    assert spec["valuesFrom"][0]["targetPath"] == "postgresql-ha.postgresql.repmgrPassword"
    assert at(spec, "chart.spec.chart") == "./migration/chart"
    edit(steps, REMOVE)
    # Flux uninstalls a release whose chart gets another name.
    assert (read("db.yaml", "spec"), read("migration/chart/Chart.yaml", "name")) == (spec, "postgresql-ha")
    assert read("migration/chart/values.yaml", "postgresql-ha.enabled") is False
    assert "--out migration/chart/charts/kube-flask" in steps[REMOVE]
    edit(steps, *(f"Way back from step {one}" for one in (3, 2, 1)))
    assert Path("db.yaml").read_text() == HELM_RELEASE
    assert read("migration/chart/values.yaml", "postgresql-ha.enabled") is True


@pytest.mark.usefixtures("_repository")
@pytest.mark.parametrize(
    ("content", "old", "new", "advice"),
    [
        (
            APPLICATION.replace("password:", "existingSecret:"),
            "existingSecret:",
            "password:",
            "RespectIgnoreDifferences",
        ),
        (APPLICATION, "helm:", "helm:\n      releaseName: other", "track objects by annotation"),
        (
            HELM_RELEASE,
            "  values:",
            "  upgrade: {remediation: {strategy: uninstall}}\n  values:",
            "uninstalls",
        ),
        (
            HELM_RELEASE.replace("  values:", "  upgrade: {remediation: {retries: 0}}\n  values:"),
            "retries: 0",
            "retries: 3",
            "rolls a slow or failed step back",
        ),
        (HELM_RELEASE.replace("14.3.7", "16.0.0"), "16.0.0", "14.3.7", "give pgpool.adminPassword from"),
    ],
)
def test_the_report_names_what_argo_cd_or_flux_would_break(capsys, content, old, new, advice):
    def printed(text):
        imported({"app.yaml": text}, "--force")
        return " ".join(capsys.readouterr().out.split())

    assert advice not in printed(content)
    assert advice in printed(content.replace(old, new))
