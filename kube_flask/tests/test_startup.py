"""The commands for a running installation start without Node.js."""

import subprocess
import sys

import pytest


@pytest.mark.full
def test_the_commands_do_not_import_cdk8s():
    check = (
        "import sys; from kube_flask.__main__ import COMMANDS, command_parser; "
        "[command_parser(command.name) for command in COMMANDS]; sys.exit('jsii' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", check], check=False).returncode == 0


@pytest.mark.full
def test_status_does_not_import_what_only_installs():
    check = (
        "import sys; from kube_flask.__main__ import command_parser; "
        "from kube_flask.commands.status import default_settings, kind_settings; "
        "kind_settings(command_parser('status').parse_args([]), default_settings()); print(*sys.modules)"
    )
    imported = set(subprocess.check_output([sys.executable, "-c", check], text=True).split())
    assert not imported & {"pydantic", "requests", "rich.table", "kube_flask.gke.run", "kube_flask.images"}
