"""Selecting the processes of a pod, and the scripts that list them and send signals."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaos.faults.tests.conftest import as_root, sh
from kube_flask.chaos.faults import pods as process
from kube_flask.chaos.faults.control import FaultError, injection_time
from kube_flask.chaos.faults.pods import PROCESSES, SIGNAL, Process, init_processes, parse

# A line of the PROCESSES script as seen on kind, with placeholder values in the unused stat fields.
STAT = "{pid} {container} {comm}) S {parent} 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 {start} 0 0|{command}"
NODE = (
    (100, "ha", 50, "/opt/kube-flask/bin/python3 /opt/kube-flask/bin/ha node"),
    (110, "postgres", 100, "/usr/lib/postgresql/17/bin/postgres -D /var/lib/postgresql/pgdata"),
    (111, "postgres", 110, "postgres: postgres-0: checkpointer"),
    (112, "postgres", 110, "postgres: postgres-0: walsender repmgr 10.244.1.5(54390) streaming 0/50597B8"),
    (113, "postgres", 110, "postgres: postgres-0: repmgr repmgr 10.244.2.6(55052) idle"),
    (114, "postgres", 110, "postgres: postgres-0: postgres postgres [local] idle"),
    (116, "postgres", 110, "postgres: postgres-0: todo todo 10.244.1.4(49638) idle in transaction"),
    (115, "postgres", 110, "postgres: postgres-0: todo todo 10.244.1.4(49638) COMMIT waiting for 0/50597B8"),
    (120, "repmgrd", 100, "/usr/lib/postgresql/17/bin/repmgrd -f /run/postgresql/repmgr.conf"),
    (130, "ha", 51, "/opt/kube-flask/bin/python3 /opt/kube-flask/bin/ha status"),
)
POOL = (
    (200, "ha", 50, "/opt/kube-flask/bin/python3 /opt/kube-flask/bin/ha pool"),
    (210, "pgpool", 200, "/usr/sbin/pgpool -n -f pgpool.conf"),
    (211, "pgpool", 210, "pgpool: todo todo 10.244.2.4(41944) idle"),
    (212, "pgpool", 210, "pgpool: wait for connection request"),
)


def seen(rows: tuple[tuple[int, str, int, str], ...], drop: tuple[int, ...] = ()) -> list[Process]:
    first = rows[0][0]
    return parse(
        STAT.format(pid=pid, container=first, comm=comm, parent=parent, start=pid * 10, command=command)
        for pid, comm, parent, command in rows
        if pid not in drop
    )


def pids(found: list[Process]) -> list[int]:
    return [process.pid for process in found]


def test_a_line_of_the_process_list_is_parsed() -> None:
    line = "120 100 repmgrd) T 100 100 100 0 -1 4 5 0 0 0 2 4 0 0 20 0 1 0 1300997 15 24|repmgrd -f x "
    assert parse([line, ""]) == [Process(120, 100, 100, 1300997, "repmgrd", "repmgrd -f x", is_stopped=True)]


def test_a_process_is_identified_by_pid_and_start_time() -> None:
    assert seen(NODE)[0].pid_and_start == "100:1000"


def test_the_postmaster_is_the_postgres_process_without_a_postgres_parent() -> None:
    assert pids(process.top_level(seen(NODE), "postgres")) == [110]


def test_the_postmaster_comes_first_among_all_postgres_processes() -> None:
    found = pids(process.all_named(seen(NODE), "postgres"))
    assert (found[0], sorted(found)) == (110, [110, 111, 112, 113, 114, 115, 116])


def test_the_oldest_client_backend_is_chosen() -> None:
    assert pids(process.backend(seen(NODE))) == [115]


def test_without_clients_an_internal_backend_is_chosen_but_never_a_walsender() -> None:
    assert pids(process.backend(seen(NODE, drop=(115, 116)))) == [113]
    assert process.backend(seen(NODE, drop=(113, 114, 115, 116))) == []


def test_a_backend_is_recognised_without_a_cluster_name() -> None:
    [found] = parse(
        [
            STAT.format(
                pid=1, container=1, comm="postgres", parent=0, start=1, command="postgres: a b ::1(7) idle"
            )
        ]
    )
    assert process.backend([found]) == [found]


def test_the_agent_is_its_containers_first_process() -> None:
    assert pids(process.agent(seen(NODE))) == [100]
    assert pids(process.agent(seen(POOL))) == [200]


def test_repmgrd_is_found() -> None:
    assert pids(process.all_named(seen(NODE), "repmgrd")) == [120]


def test_pgpool_and_its_children() -> None:
    assert pids(process.top_level(seen(POOL), "pgpool")) == [210]
    assert pids(process.all_named(seen(POOL), "pgpool")) == [210, 211, 212]


def test_the_sandbox_is_not_counted_as_a_container() -> None:
    sandbox = Process(90, 50, 90, 1, "catatonit", "/usr/bin/catatonit -P")
    assert pids(process.init_processes([sandbox, *seen(NODE)])) == [100]


def test_an_empty_process_list_matches_nothing() -> None:
    chosen = (
        partial(process.top_level, comm="postgres"),
        partial(process.all_named, comm="postgres"),
        process.backend,
        process.agent,
        partial(process.all_named, comm="pgpool"),
    )
    assert [choose([]) for choose in chosen] == [[]] * 5


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sleep", "60"]) as process:
        yield process
        process.kill()


def pid_and_start(process: subprocess.Popen[bytes]) -> str:
    stat = Path(f"/proc/{process.pid}/stat").read_text()
    return f"{process.pid}:{stat.rpartition(') ')[2].split()[19]}"


def test_a_process_is_stopped_and_resumed(sleeper: subprocess.Popen[bytes]) -> None:
    lines = sh(SIGNAL, "STOP", pid_and_start(sleeper))
    assert lines[1:] == [f"sent {sleeper.pid}"]
    assert os.WIFSTOPPED(os.waitpid(sleeper.pid, os.WUNTRACED)[1])
    sh(SIGNAL, "CONT", pid_and_start(sleeper))
    assert os.WIFCONTINUED(os.waitpid(sleeper.pid, os.WCONTINUED)[1])


def test_a_process_that_reuses_the_pid_gets_no_signal(sleeper: subprocess.Popen[bytes]) -> None:
    assert len(sh(SIGNAL, "KILL", f"{sleeper.pid}:1", "4194305:1")) == 1
    assert sleeper.poll() is None


def test_the_injection_time_is_when_the_node_sent_the_signal(sleeper: subprocess.Popen[bytes]) -> None:
    before = time.monotonic()
    lines = sh(f"sleep 0.2; {SIGNAL}", "KILL", pid_and_start(sleeper))
    assert before + 0.15 < injection_time(lines, before) <= time.monotonic()


@as_root
def test_the_processes_of_a_pod_are_found_by_its_host_name_and_namespace(tmp_path: Path) -> None:
    (tmp_path / "resolv.conf").write_text("search shop-2.svc.cluster.local svc.cluster.local\n")
    command = f"mount --bind {tmp_path}/resolv.conf /etc/resolv.conf; sleep 60 & echo up; wait"
    argv = [
        "unshare",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "env",
        "HOSTNAME=kf-pod",
        "sh",
        "-c",
        command,
    ]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        holder.stdout.readline()
        others = [parse(sh(PROCESSES, "kf-pod", namespace)) for namespace in ("shop", "2", "other")]
        found = parse(sh(PROCESSES, "kf-pod", "shop-2"))
        holder.kill()
    assert others == [[], [], []]
    assert [process.comm for process in found] == ["sh", "sleep"]
    assert [process.pid for process in init_processes(found)] == [found[1].parent]


def test_a_pod_on_another_node_has_no_processes() -> None:
    assert parse(sh(PROCESSES, "kf-no-such-pod", "shop")) == []


@pytest.mark.parametrize("is_terminating", [True, False])
def test_a_signal_waits_for_the_replacement_of_a_terminating_pod(monkeypatch, is_terminating):
    monkeypatch.setattr(process, "FOUND_S", 0)
    listings = iter([[], [Process(7, 1, 1, 5, "repmgrd", "repmgrd")]])
    monkeypatch.setattr(process, "processes_of", lambda *_: next(listings))
    monkeypatch.setattr(process, "injection_time", lambda *_: 1.0)
    control = Mock(**{"kube.pod.return_value.ending": is_terminating, "sh.return_value": ["sent 7"]})
    fault = process.SignalFault(control, "repmgrd-killed", "postgres-0", choose=list, signal="KILL")
    if is_terminating:
        assert fault.inject() == 1.0
    else:
        with pytest.raises(FaultError, match="found no matching process"):
            fault.inject()
