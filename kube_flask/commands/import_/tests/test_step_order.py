"""A block that is typed twice or out of order must not stop or delete the old database.

bash runs the blocks. Functions in the place of kubectl, helm and kube-flask record each command, and answer the
checks for one state of the cluster. e2e/bitnami runs the blocks in their order on a real cluster.
"""

import subprocess
from pathlib import Path

import pytest

from e2e.clients.page import sections
from kube_flask.__main__ import main
from kube_flask.commands.import_ import command

TOOLS = r"""
kubectl() {
    echo "kubectl $*" >> typed
    case "$*" in
        *spec.selector*) [[ $STATE == *taken-over* ]] ;;
        *"rollout status deployment/move-forwarder"*) [[ $STATE == *moving* ]] ;;
        *readyReplicas*) [[ $STATE == *pgpool* ]] ;;
        *metadata.annotations*) [[ $STATE != *unselected* ]] ;;
        *metadata.labels*) echo postgresql-ha-16.3.4 ;;
    esac
}
helm() { echo "helm $*" >> typed; [[ $STATE == *failed* ]] || echo "STATUS: deployed"; }
kube-flask() {
    echo "kube-flask $*" >> typed
    case "$*" in
        move*) [[ $STATE == *moving* ]] && if [[ $STATE == *switched* ]]; then echo '"phase": "switched"'; fi ;;
        *--check*) cat > /dev/null ;;
    esac
}
"""
INSTALLED, ADDED, SWITCHED, REMOVED = "pgpool", "pgpool moving", "moving switched", "taken-over"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    found = tmp_path_factory.mktemp("steps")
    (found / "values.yaml").write_text("postgresql: {username: shop, database: shop}")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(found)
        patch.setattr(command, "write", lambda *arguments: [])
        patch.setattr(command, "typed", str)
        assert (
            main(["import", "values.yaml", "--release", "db", "-n", "shop", "--chart-version", "16.3.4"]) == 0
        )
    return found


def typed(folder: Path, heading: str, state: str) -> tuple[bool, str]:
    """Return whether a block succeeds, and the commands that it has run."""
    [[block]] = [
        one for title, one in sections(folder / "migration/steps.md").items() if title.startswith(heading)
    ]
    (folder / "typed").write_text("")
    done = subprocess.run(["bash", "-c", f"STATE='{state}'{TOOLS}{block.text}"], cwd=folder, check=False)
    return done.returncode == 0, (folder / "typed").read_text()


@pytest.mark.parametrize(
    ("heading", "state"),
    [
        *(("2", one) for one in (INSTALLED, REMOVED)),
        *(("3", one) for one in (INSTALLED, ADDED, f"{SWITCHED} unselected")),
        *(("4", one) for one in (INSTALLED, ADDED, SWITCHED)),
        *(("Way back from step 3", one) for one in (INSTALLED, ADDED)),
        ("Way back from step 2", REMOVED),
        *(("Way back from step 1", one) for one in ("moving", SWITCHED, REMOVED)),
    ],
)
def test_a_block_out_of_order_changes_nothing(folder, heading, state):
    succeeds, commands = typed(folder, heading, state)
    assert not succeeds
    assert not [
        one for one in ("helm upgrade", "shop delete", "shop scale", "kube-flask import") if one in commands
    ]


@pytest.mark.parametrize("heading", ["3", "Way back from step 3"])
@pytest.mark.parametrize("state", [SWITCHED, REMOVED])
def test_the_old_instances_are_kept_before_their_chart_is_left_out(folder, heading, state):
    (folder / "migration/saved/values.yaml").write_text("a: b")
    commands = typed(folder, heading, state)[1]
    assert commands.index("statefulset,persistentvolumeclaim -l") < commands.index(
        "helm upgrade db charts/kube-flask"
    )


def test_step_4_selects_only_objects_of_the_old_chart(folder):
    succeeds, commands = typed(folder, "4", REMOVED)
    objects, volumes = (one for one in commands.splitlines() if "shop delete" in one)
    assert succeeds
    assert objects.endswith(",helm.sh/chart=postgresql-ha-16.3.4")
    assert "component in (postgresql," in volumes


@pytest.mark.parametrize(("state", "upgrades"), [(ADDED, 1), (f"{ADDED} failed", 2)])
def test_the_way_back_checks_each_upgrade_and_records_a_failed_step_1(folder, state, upgrades):
    succeeds, commands = typed(folder, "Way back from step 1", state)
    assert succeeds
    assert (commands.count("helm upgrade"), commands.count("import --check")) == (2 * upgrades, upgrades)
