"""An entry of `patches` reaches the settings as one value, whatever its keys and values are."""

from kube_flask.synth.settings.load import load

TEXT = """
patches:
  Deployment/pgpool:
    metadata: {annotations: {example.org/team: db, example.org/old: null}}
    spec: {template: {spec: {volumes: [{name: mine, secret: {secretName: mine, defaultMode: 0440}}]}}}
"""


def test_dots_nulls_and_numbers_stay_as_written(tmp_path):
    (tmp_path / "my.yaml").write_text(TEXT)
    patch = load(file=tmp_path / "my.yaml").patches["Deployment/pgpool"]
    assert patch["metadata"] == {"annotations": {"example.org/team": "db", "example.org/old": None}}
    mode = patch["spec"]["template"]["spec"]["volumes"][0]["secret"]["defaultMode"]
    assert (mode, type(mode)) == (0o440, int)


def test_a_later_source_replaces_an_entry_and_says_so(tmp_path):
    (tmp_path / "my.yaml").write_text(TEXT)
    lines, flag = [], "patches.Deployment/pgpool={metadata: {labels: {team: db}}}"
    settings = load(file=tmp_path / "my.yaml", sets=[flag], say=lines.append)
    assert settings.patches == {"Deployment/pgpool": {"metadata": {"labels": {"team": "db"}}}}
    assert lines == [f"--set: patches.Deployment/pgpool replaces the whole entry from {tmp_path / 'my.yaml'}"]
