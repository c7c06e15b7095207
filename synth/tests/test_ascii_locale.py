"""Synth reads and writes UTF-8 in a locale that has only ASCII."""

import os
import subprocess
import sys
from pathlib import Path

PROGRAM = """
import sys
from pathlib import Path
import kube_flask.synth.__main__ as command

def write(settings, folder):
    Path(folder, "one.yaml").write_bytes(settings.postgres.pods.annotations["team"].encode())
    return ["one.yaml"]

command.write = write
sys.exit(command.main())
"""
"""Runs the command without cdk8s, which takes seconds to start."""


def test_text_passes_from_a_flag_to_stdout():
    done = subprocess.run(
        [
            sys.executable,
            "-c",
            PROGRAM,
            "--out",
            "-",
            "--set",
            "postgres.pods.annotations.team=Zürich".encode(),
        ],
        env=os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"},
        cwd=Path(__file__).parents[2],
        capture_output=True,
        timeout=120,
    )
    assert (done.stderr, done.stdout) == (b"", "Zürich".encode())
