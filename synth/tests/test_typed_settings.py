"""The TypedDicts of the settings are current, and mypy finds mistakes with them."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from kube_flask.synth import typed_settings
from kube_flask.synth.settings import typed_dicts
from kube_flask.synth.settings.load import from_mapping

ROOT = Path(__file__).parents[2]
VALID = {
    "preset": "gke",
    "timing": "fast",
    "images": {"tag": "v1"},
    "postgres": {"resources": {"cpu": 2, "memory": "4Gi"}, "parameters": {"jit": False, "work_mem": "8MB"}},
    "pgpool": {"pods": {"tolerations": [{"key": "db", "effect": "NoExecute", "tolerationSeconds": 5}]}},
    "databases": {"shop": {"extensions": ["pg_trgm"]}},
    "roles": {"report": {"in": ["pg_read_all_data"], "createdb": True}},
    "patches": {"*": {"metadata": {"labels": {"team": "shop"}}}},
}
INVALID = [
    {"postgress": {}},
    {"postgres": {"resources": {"memroy": "1Gi"}}},
    {"databases": {"shop": {"extension": []}}},
    {"backup": {"kind": "S3"}},
    {"postgres": {"nodes": "3"}},
    {"network": {"clients": "shop"}},
]


def test_the_typed_dicts_are_current():
    advice = "run `python -m synth.typed_settings > synth/settings/typed_dicts.py`"
    assert Path(typed_dicts.__file__).read_text() == typed_settings.module(), advice


@pytest.mark.full
def test_mypy_accepts_valid_settings_and_rejects_each_mistake(tmp_path):
    from_mapping(VALID, lambda _: None)
    head = [
        "from cdk8s import Testing",
        "from kube_flask import PostgresCluster, SettingsDict",
        "from kube_flask.settings_types import PostgresDict",
        f"valid: SettingsDict = {VALID}",
        "part: PostgresDict = {'nodes': 5}",
    ]
    calls = [f"PostgresCluster(Testing.chart(), 'db', {one})" for one in (VALID, "'my.yaml'", *INVALID)]
    (tmp_path / "main.py").write_text("\n".join([*head, *calls, f"wrong: SettingsDict = {INVALID[0]}"]))
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", tmp_path / "main.py"]
    said = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    lines = {int(one) for one in re.findall(r"main\.py:(\d+): error", said)}
    assert lines == {len(head) + 3 + index for index in range(len(INVALID) + 1)}, said
    assert '"postgress"' in said
