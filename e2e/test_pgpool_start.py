"""A transaction that begins while pgpool is still starting is atomic: ROLLBACK undoes its changes."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.support import second_pgpool
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually

NAME, FOLDER = "late", "/tmp/late"


def waits(kubectl: Kubectl, pod: str) -> bool:
    try:
        kubectl("exec", pod, "--", "test", "-e", f"{FOLDER}/waits")
    except Refused:
        return False
    return True


def test_a_transaction_that_begins_before_the_primary_is_found_is_rolled_back(
    target: KindTarget, kubectl: Kubectl
) -> None:
    pod, script = target.access.kube.pods("pgpool")[0].name, Path(second_pgpool.__file__).read_text()
    primary_name = primary(target).name
    with ThreadPoolExecutor(1) as beside:
        left = beside.submit(kubectl, "exec", pod, "--", "python3", "-c", script, FOLDER, NAME)
        eventually(lambda: left.done() or waits(kubectl, pod), bool, within=DEADLINES.promoted)
        psql(kubectl, primary_name, f"CREATE DATABASE {NAME}")
        try:
            assert left.result().strip() == "(None,)"
        finally:
            psql(kubectl, primary_name, f"DROP DATABASE {NAME} WITH (FORCE)")
            psql(kubectl, primary_name, f"DROP TABLE IF EXISTS {NAME}", database="todo")
