"""Each way of installing says to save the backup passphrase, with a command that prints it."""

import json
import subprocess

import pytest

from cluster.deploy.command import how_to_connect
from cluster.operations.installation import Installation
from e2e.commands.printed import manual
from synth.helm.output import NAMESPACE, STATIC, write_chart
from synth.settings.load import load

READ = "-backup -o jsonpath='{.data.password}' | (base64 -d; echo)"
HOW_TO = ["backups", "bitnami", "cdk8s-library", "delivery", "gke", "helm", "install", "production"]
PAGES = ["README.md", *(f"docs/how-to/{page}.md" for page in HOW_TO)]


@pytest.mark.parametrize("page", PAGES)
def test_an_installation_page_has_a_command_whose_output_can_be_redirected(page, tmp_path):
    [command] = (one.text for one in manual() if one.page == page and one.text.endswith(READ))
    script = f"kubectl() {{ printf c2VjcmV0; }}\n{command} > saved"
    subprocess.run(["sh", "-c", script], cwd=tmp_path, check=True)
    assert (tmp_path / "saved").read_text() == "secret\n"


@pytest.mark.parametrize(("kind", "is_printed"), [("volume", True), ("none", False)])
def test_deploy_prints_the_command_if_there_are_backups(kind, is_printed):
    settings = load(sets=[f"backup.kind={kind}", "name=shop", "namespace=db"])
    said = how_to_connect(settings, Installation(("kubectl", "--context=eu"), "db", "eu", "shop"))
    assert (f"kubectl --context=eu -n db get secret shop-kube-flask{READ}" in said) == is_printed
    assert ("There are no backups" in said) != is_printed


@pytest.mark.full
@pytest.mark.backup
def test_the_charts_notes_have_the_command(tmp_path):
    write_chart(load(sets=["backup.kind=volume", f"namespace={NAMESPACE}"]), tmp_path)
    said = json.loads((tmp_path / "index.json").read_text())["backups"]
    assert f"kubectl -n {NAMESPACE} get secret kube-flask{READ}" in said
    assert "$index.backups | replace $index.namespace" in (STATIC / "templates/NOTES.txt").read_text()
