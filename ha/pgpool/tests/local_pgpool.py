"""Run the images' pgpool, with the agent's configuration, in front of local servers."""

import re
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from ha.base.process import stop
from ha.base.settings import Secrets, Settings
from ha.pgpool import config
from ha.pgpool.process import FAST_STOP_S
from ha.pgpool.session_gate import SessionGate
from ha.pgpool.status import Node, PoolFacts
from ha.tests.image_programs import image_program
from ha.tests.local_postgres import free_port
from ha.tests.waiting import until

HERE = "127.0.0.1"


@contextmanager
def local_pgpool(
    settings: Settings,
    run: Path,
    server_port: int,
    passwords: Mapping[str, str],
    standby_port: int | None = None,
) -> Iterator[tuple[int, int]]:
    """Yield pgpool's port and read port. `run` is the folder of a running PgBouncer, which has the certificate.

    A standby comes first in the list of backends.
    """
    ports = [standby_port, server_port] if standby_port else [server_port]
    secrets = Secrets(monitor_password="secret", pcp_password="secret", read_token="secret")
    settings = replace(settings, port=free_port(), read_port=free_port(), secrets=secrets)
    config.write(settings, run, passwords)
    changed = {
        "listen_addresses": f"'{HERE}'",
        "pcp_port": free_port(),
        "all_pools": "''",
        **{f"backend_hostname{number}": f"'{HERE}'" for number in range(len(ports))},
        **{f"backend_port{number}": port for number, port in enumerate(ports)},
        "backend_ssl": "off",
        "num_init_children": 8,
        "process_management_mode": "static",
    }
    text = re.sub(rf"(?m)^backend_\w+[{len(ports)}-9] = .*", "", (run / "pgpool.conf").read_text())
    for key, value in changed.items():
        text = re.sub(rf"(?m)^{key} = .*", f"{key} = {value}", text)
    (run / "pgpool.conf").write_text(text)
    (run / "pgpool_status").write_text("up\n" * len(ports))
    nodes = (
        Node(f"postgres-{number}", in_recovery=port != server_port, epoch=1)
        for number, port in enumerate(ports)
    )
    gate, facts = SessionGate(settings, run), PoolFacts(None, tuple(nodes))
    gate.name_primary(facts)
    gate.follow(facts, time.monotonic())
    files = "-f", run / "pgpool.conf", "-a", run / "pool_hba.conf", "-F", run / "pcp.conf"
    log = run / "pgpool.log"
    with (
        log.open("w") as output,
        subprocess.Popen([image_program("pgpool", "pgpool"), "-n", *files], cwd=run, stderr=output) as pgpool,
    ):
        try:
            until(lambda: pgpool.poll() is not None or "successfully started" in log.read_text())
            assert pgpool.poll() is None, log.read_text()
            yield settings.port, settings.read_port
        finally:
            stop(pgpool, signal.SIGINT, within_s=FAST_STOP_S, beat=lambda: None)
            print(log.read_text(errors="replace"))
