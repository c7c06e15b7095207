"""An entry point that is typed in a running pod is refused in one line, and changes nothing."""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import pgbouncer_endpoints, pgpool_endpoints, primary, psql, query
from e2e.support.waiting import eventually
from kube_flask.chaos.targets.kind import KindTarget

EXPORT = shlex.join(["export", json.dumps({"run": "1", "database": "todo", "new_name": "copy"})])
ENTRY_POINTS = ("ha node", "ha pool", "ha store", "ha prove")
CONFIGURATION = "cd /run/postgresql; md5sum kube-flask.conf pg_hba.conf"
DATA = "cd /var/lib/postgresql; ls -d pgdata* store; stat -c %i pgdata"
POOLER_CONFIGURATION = "cd /run/pgpool; md5sum pgpool.conf pool_hba.conf"
LOADED_AT = "SELECT extract(epoch FROM pg_conf_load_time())"

pytestmark = [pytest.mark.commands, pytest.mark.no_faults, pytest.mark.only_on("kind")]


def refusals(kubectl: Kubectl, pod: str, files: str, *commands: str) -> dict[str, str]:
    """Type the commands, check that each is refused and that `files` prints the same, and return their errors."""
    fingerprint = f"({files}) 2>/dev/null | xargs"
    typed = [f'said=$(timeout 20 {command} 2>&1); echo "$? $said"' for command in commands]
    script = "\n".join([fingerprint, *typed, fingerprint])
    before, *lines, after = kubectl("exec", pod, "--", "sh", "-c", script).splitlines()
    assert before
    assert after == before
    assert [line[:2] for line in lines] == ["2 "] * len(commands), lines
    return dict(zip(commands, lines, strict=True))


def test_entry_points_are_refused_and_clients_log_in_after_a_reload(
    target: KindTarget, kubectl: Kubectl
) -> None:
    pod, export = primary(target).name, f"python3 -m ha.commands.partial_restore {EXPORT}"
    pods = {
        pod: (f"{CONFIGURATION}; {DATA}", *ENTRY_POINTS, export),
        "deploy/pgpool": (POOLER_CONFIGURATION, *ENTRY_POINTS, "ha backups"),
    }
    if kubectl("get", "pod", "backup-0", "--ignore-not-found"):
        pods["backup-0"] = ("ls -a /run/postgresql /var/lib/postgresql", *ENTRY_POINTS)
    with ThreadPoolExecutor() as threads:
        instance, pooler, *repository = threads.map(lambda one: refusals(kubectl, one, *pods[one]), pods)
    for own in (instance["ha node"], pooler["ha pool"], *(one["ha store"] for one in repository)):
        assert "holds this pod's lock" in own
    assert "`kube-flask restore --test" in instance["ha prove"]
    assert "run this in a PostgreSQL pod" in pooler["ha backups"]

    [loaded_at, _] = psql(kubectl, pod, LOADED_AT, "SELECT pg_reload_conf()")
    eventually(lambda: psql(kubectl, pod, LOADED_AT), lambda now: now != [loaded_at], within=10)
    for endpoint in (*pgpool_endpoints(target), *pgbouncer_endpoints(target).values()):
        assert query(target, endpoint, "todo-rw", "SELECT pg_is_in_recovery()") == [(False,)]
