"""The chaos suite on macOS with Docker Desktop: no /proc, no Linux system calls, and a proxy in front of each port."""

import os
import resource
import socket
import threading
import time
from contextlib import suppress
from dataclasses import replace

import psycopg2
import pytest

from chaos.faults.tests.fakes import FakeCluster
from kube_flask.chaos.clients import scheduling
from kube_flask.chaos.clients.ledger import run_statement
from kube_flask.chaos.clients.open_files import allow_many_connections
from kube_flask.chaos.clients.postgres import CLOSED, Endpoint, open_connection
from kube_flask.chaos.events import Machine
from kube_flask.chaos.experiment import PgbenchLoad
from kube_flask.chaos.faults import disks
from kube_flask.chaos.faults.control import FaultError, injection_time
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers import watch
from kube_flask.chaos.targets.clients import Clients
from kube_flask.chaos.targets.kind_node_ports import addresses
from kube_flask.chaos.targets.loads import pgbench_load


@pytest.fixture(autouse=True)
def _macos(monkeypatch, tmp_path):
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    for name in ("sched_setscheduler", "sched_getscheduler", "sched_param", "SCHED_RESET_ON_FORK"):
        monkeypatch.delattr(os, name, raising=False)
    monkeypatch.setattr(watch, "STAT", tmp_path / "missing")
    monkeypatch.setattr(watch, "MACHINE_S", 0.0)


def test_a_fault_is_dated_when_it_was_sent():
    assert injection_time(["at 12.5"], before=7.0) == 7.0


def test_threads_run_without_real_time_priority():
    assert not scheduling.prefer_thread()
    assert scheduling.at_once([lambda: 1, lambda: 2]) == [1, 2]


def test_the_cpu_load_is_that_of_dockers_virtual_machine(tmp_path):
    stop, samples = threading.Event(), ["cpu 0 0 0 0 0 0 0 0\n", "cpu 30 0 0 70 0 0 0 0\n"]

    def stat():
        if len(samples) == 1:
            stop.set()
        return samples.pop(0)

    with History(tmp_path / "h") as history:
        watch.MachineLoad(stat).observe(history, stop)
    assert [replace(event, at=0.0) for event in read(tmp_path / "h")] == [Machine(0.0, 0.3, 0.0)]


def test_without_any_cpu_statistics_the_observer_records_nothing(tmp_path):
    with History(tmp_path / "h") as history:
        watch.MachineLoad().observe(history, threading.Event())
    assert (tmp_path / "h").read_text() == ""


@pytest.mark.parametrize(
    ("limits", "expected"),
    [((256, 2**63 - 1), [(1024, 2**63 - 1)]), ((256, 512), [(512, 512)]), ((4096, 8192), [])],
)
def test_a_low_limit_of_open_files_is_raised(monkeypatch, limits, expected):
    changed = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: changed.append(new))
    allow_many_connections()
    assert changed == expected


def test_without_loop_devices_no_instance_is_stopped(monkeypatch):
    def run(node, argv, *_):
        if "losetup --find" in argv:
            raise FaultError("losetup: cannot find an unused loop device")
        return ""

    cluster = FakeCluster({"worker": "running"})
    monkeypatch.setattr(cluster, "run", run)
    with pytest.raises(FaultError, match=r"Disk faults need loop devices.*cannot find an unused"):
        disks.attach(cluster.control(), ["postgres-0"])
    assert not cluster.cordoned


def test_pgbench_connects_to_the_node_and_not_to_its_own_loopback(monkeypatch):
    def start(image, variables, words):
        raise InterruptedError(variables["PGHOSTADDR"], variables["PGPORT"])

    monkeypatch.setattr(pgbench_load, "stop", lambda: False)
    monkeypatch.setattr(pgbench_load, "_change", lambda *_: True)
    monkeypatch.setattr(pgbench_load, "_start", start)
    clients, load = (
        Clients(addresses("127.0.0.1", ["postgres-0"]), ""),
        PgbenchLoad(clients=1, through="direct"),
    )
    with pytest.raises(InterruptedError) as started:
        pgbench_load.running("image", clients, load, 1, None, "192.0.2.2").__enter__()
    assert started.value.args == ("192.0.2.2", "30440")


@pytest.fixture
def dead_port():
    """A published port whose server is down: it accepts each connection and closes it."""

    def serve():
        with suppress(OSError):
            while True:
                listener.accept()[0].close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield Endpoint(*listener.getsockname())
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


def test_the_primary_is_found_behind_a_port_whose_server_is_down(postgres, dead_port):
    assert run_statement([dead_port, postgres.endpoint], postgres.login, "SELECT 1") == [(1,)]


def test_a_read_only_server_is_not_taken_for_the_primary(postgres, dead_port):
    with pytest.raises(psycopg2.OperationalError, match=CLOSED):
        open_connection([dead_port, postgres.endpoint], postgres.as_user("reader"))
