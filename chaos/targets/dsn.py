"""The target `dsn`: any PostgreSQL server, pooler or cloud service. The fault is the user's shell command.

This module also adapts an experiment to what a plain PostgreSQL endpoint supports.

The ledger is the table into which the test clients insert unique values.
"""

# ruff: noqa: D102  The methods are documented in Target.

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import zip_longest

import psycopg2
from psycopg2.extensions import parse_dsn

from kube_flask.chaos.clients import ledger
from kube_flask.chaos.clients.generator import LocalLoad, Workload, build_workloads
from kube_flask.chaos.clients.ledger import Ledger, LedgerReads
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Present
from kube_flask.chaos.experiment import Experiment, ExperimentError, FaultStep
from kube_flask.chaos.history import History
from kube_flask.chaos.observers.sql import node_samples
from kube_flask.chaos.observers.watch import MachineLoad
from kube_flask.chaos.target import Fault, Load, Observer, Recorder, Target, TargetError, TargetFacts

SHAPE = "postgresql://USER:PASSWORD@HOST:PORT/DATABASE, several as HOST:PORT,HOST:PORT"
PORT = 5432
FORWARDED_PARAMETERS = ("sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding", "options")
"""The libpq parameters of the DSN that are passed on. The clients set the IGNORED ones themselves."""
IGNORED = ("application_name", "connect_timeout", "target_session_attrs", "load_balance_hosts")

KIND = "command"
TAIL = 4000
"""How many trailing characters of a command's output are shown."""
READY_S = 10.0
"""Timeout of the --ready command, which is polled."""

SESSIONS = "ledger-session"
WORKLOADS = {
    "ledger": "unique inserts, each on a new connection",
    SESSIONS: "unique inserts on open connections",
    "ledger-read": "reads of the acknowledged writes of `ledger`, each on a new connection",
}
SERVED_BY = {
    **{kind: kind for kind in WORKLOADS},
    "pgpool": "ledger",
    "direct": "ledger",
    "pgpool-session": SESSIONS,
    "direct-session": SESSIONS,
    "pgpool-read": "ledger-read",
}
"""Maps each workload of an experiment to its substitute on a plain PostgreSQL endpoint."""
GAPS = ("write_gap", "read_gap")

UNCONFIRMED = ("off", "local")
"""Values of synchronous_commit that wait for no standby."""
SAMPLE_S = 0.5
Say = Callable[[str], None]


def parse(dsn: str, password: str = "") -> tuple[dict[str, Endpoint], Login]:
    """Parse a DSN into endpoints by HOST:PORT and a login. Raises TargetError, which never contains the password.

    Host names are resolved once, so that DNS lookups are not measured. `password` is used if the DSN has none.
    """
    try:
        given: dict[str, str] = parse_dsn(dsn)
    except psycopg2.ProgrammingError:
        # Hide libpq's message, because it quotes parts of the DSN, possibly the password.
        raise TargetError(f"The DSN cannot be read; it must look like {SHAPE}.") from None
    known = {"host", "port", "user", "password", "dbname", *FORWARDED_PARAMETERS, *IGNORED}
    if odd := sorted(set(given) - known):
        raise TargetError(f"The DSN has {', '.join(odd)}, which cannot be used here; leave it out.")
    hosts = [host for host in given.get("host", "").split(",") if host]
    if not hosts or any(host.startswith("/") for host in hosts) or not given.get("user"):
        raise TargetError(f"The DSN must name a user and a host, not a socket; it must look like {SHAPE}.")
    ports = given.get("port", "").split(",")
    if len(ports) not in (1, len(hosts)):
        raise TargetError(
            f"The DSN has {len(hosts)} hosts and {len(ports)} ports; give one port, or one each."
        )
    members = {}
    for host, port in zip_longest(hosts, ports, fillvalue=ports[0]):
        if port and not (port.isdigit() and 0 < int(port) < 65536):
            raise TargetError(
                f"The DSN has the port {port!r} of {host}; it must be a number from 1 to 65535."
            )
        number = int(port or PORT)
        members[f"{host}:{number}"] = Endpoint(_address(host, number), number, host)
    user, options = given["user"], {key: given[key] for key in FORWARDED_PARAMETERS if key in given}
    database = given.get("dbname", user)
    return members, Login(user, given.get("password", password), database, options=options)


def _address(host: str, port: int) -> str:
    try:
        return str(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][4][0])
    except OSError as error:
        why = error.strerror or "no answer"
        raise TargetError(f"The DSN's host {host} has no address ({why}); check the name.") from error


@dataclass
class ShellFault:
    """A fault that one shell command injects and an optional second one heals."""

    inject_command: str
    heal_command: str | None
    say: Say
    timeout_s: float = DEADLINES.command
    name: str = KIND
    on: str = "endpoint"
    isolates: tuple[str, ...] = ()
    _broken: bool = field(default=False, init=False)

    def inject(self) -> float:
        """Run the inject command and return its start time. Raises TargetError if it fails or times out."""
        at = time.monotonic()
        self._broken = True
        run(self.inject_command, "--inject", self.say, self.timeout_s)
        return at

    def heal(self) -> None:
        """Run the heal command, once per injection. Raises TargetError if it fails or times out."""
        if self._broken and self.heal_command:
            run(self.heal_command, "--heal", self.say, self.timeout_s)
        self._broken = False


def run(command: str, option: str, say: Say, timeout_s: float) -> None:
    """Run an option's shell command and show its output. Raises TargetError unless it exits with 0."""
    # Use a file, not a pipe: a server that the command starts would inherit the pipe and keep it open.
    with tempfile.TemporaryFile() as output:
        # Use a new session, so that Ctrl-C does not interrupt the command and a timeout can kill its children.
        process = subprocess.Popen(
            command,
            shell=True,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            code = process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            raise TargetError(
                f"The {option} command did not finish within {timeout_s:g} s and was killed: {command}"
            ) from None
        finally:
            output.seek(0)
            if shown := output.read().decode(errors="replace").strip()[-TAIL:]:
                say(shown)
    if code != 0:
        raise TargetError(f"The {option} command exited with {code} instead of 0: {command}")


def hosts_in(dsn: str) -> int:
    """Return the number of hosts in a DSN. A malformed DSN counts as 1, and `parse` reports it later."""
    with suppress(psycopg2.ProgrammingError):
        return str(parse_dsn(dsn).get("host", "")).count(",") + 1
    return 1


def for_endpoint(
    experiment: Experiment, *, command: bool, sessions: bool = True, hosts: int = 1
) -> tuple[Experiment, list[str]]:
    """Adapt an experiment to a plain PostgreSQL endpoint. Return it with notes on what was changed.

    The user's command replaces all faults and takes the timing of the first. Without `sessions` no client keeps a
    connection open, which can shorten the downtime of a server whose shutdown waits for sessions. With several `hosts`
    an operation may have to connect to each, so the rates are divided by `hosts` to avoid overloading the machine.

    Raises ExperimentError if no workload is left, or if the experiment has faults but there is no command, because such
    a run would pass without testing anything.
    """
    if experiment.faults and not command:
        raise ExperimentError(
            f"{experiment.name} has a fault, but there is no command to inject it: give --inject CMD, or run `quiet`."
        )
    served = {kind: by for kind, by in SERVED_BY.items() if sessions or by != SESSIONS}
    workloads = {
        served[kind]: rate for kind, rate in reversed(experiment.workloads.items()) if kind in served
    }
    if not workloads:
        raise ExperimentError(
            f"{experiment.name}: none of its workloads runs on plain PostgreSQL ({', '.join(WORKLOADS)})."
        )
    first = experiment.faults[0] if experiment.faults else FaultStep(kind=KIND, on="endpoint")
    faults = [first.model_copy(update={"kind": KIND, "on": "endpoint"})] if command else []
    fitted = experiment.model_copy(
        update={
            "name": experiment.name if sessions else f"{experiment.name}-no-sessions",
            "workloads": dict(reversed(workloads.items())),
            "faults": tuple(faults),
            "bounds": _renamed(experiment.bounds, served),
            "targets": _renamed(experiment.targets, served),
        }
    )
    left_out = [kind for kind in experiment.workloads if kind not in SERVED_BY]
    notes = [f"workloads skipped with --dsn: {', '.join(left_out)}"] if left_out else []
    if unchecked := [name for name in experiment.bounds if name.partition(".")[0] not in GAPS]:
        notes.append(f"bounds not checked with --dsn: {', '.join(unchecked)}")
    if SESSIONS in workloads and faults:
        notes.append(
            f"{SESSIONS} keeps connections open, as applications with a pool do; a server that waits for them before "
            "it stops is down for longer. Try --no-sessions, too."
        )
    if hosts > 1:
        notes.append(f"{hosts} hosts: 1/{hosts} of the clients, since each may have to log in to all of them")
    return fitted.slowed(1 / hosts), notes


def _renamed[T](by_gap: Mapping[str, T], served: Mapping[str, str]) -> dict[str, T]:
    kept: dict[str, T] = {}
    for name, value in by_gap.items():
        gap, dot, workload = name.partition(".")
        if gap in GAPS and (not dot or workload in served):
            kept.setdefault(f"{gap}{dot}{served.get(workload, '')}", value)
    return kept


def sync_standbys(settings: Mapping[str, str]) -> int:
    """Return how many standbys must acknowledge a commit, according to the server's settings."""
    names = settings["synchronous_standby_names"].strip()
    if not names or settings["synchronous_commit"] in UNCONFIRMED:
        return 0
    match = re.match(r"(?:(?:ANY|FIRST)\s+)?(\d+)\s*\(", names, re.IGNORECASE)
    return int(match[1]) if match else 1


class DsnTarget(Target):
    """The target `dsn`. Host names are resolved on creation. The password appears in no history or message.

    `ready` is a shell command that exits with 0 when the database is ready for the next fault, for example when all
    standbys stream. Without it, it is enough that all hosts answer and one accepts writes.
    """

    name = "dsn"

    def __init__(
        self,
        dsn: str,
        *,
        inject: str | None = None,
        heal: str | None = None,
        ready: str | None = None,
        password: str = "",
        say: Say = lambda text: None,
    ) -> None:
        self._members, self._login = parse(dsn, password)
        self._endpoints = list(self._members.values())
        self._inject, self._heal, self._ready, self._say = inject, heal, ready, say
        self._runs: set[str] = set()
        self._ledger: Ledger | None = None
        self._created = False
        for end in self._endpoints:
            if end.name != end.host:
                say(f"{end.name} is {end.host} for the whole run")

    @contextmanager
    def _database_errors(self, action: str) -> Iterator[None]:
        """Turn a database error into a TargetError that names the failed action."""
        try:
            yield
        except psycopg2.Error as error:
            where, why = ", ".join(self._members), ledger.one_line_error(error)
            raise TargetError(f"Cannot {action} {where}: {why}. Check the DSN and the server.") from error

    def __enter__(self) -> DsnTarget:
        with self._database_errors("prepare"):
            there = f"SELECT to_regclass('{ledger.LEDGER}') IS NOT NULL"
            self._created = ledger.run_statement(self._endpoints, self._login, there) == [(False,)]
            ledger.prepare(self._endpoints, self._login)
        return self

    def __exit__(self, *error: object) -> None:
        """Delete the runs' rows, and drop the ledger table if it did not exist before."""
        try:
            with self._database_errors("remove the table or rows of"):
                for run_ in [None] if self._created else sorted(self._runs):
                    ledger.forget(self._endpoints, self._login, run_)
        except TargetError as failed:
            self._say(f"{failed} Table: {ledger.LEDGER}.")

    def facts(self) -> TargetFacts:
        s = self._settings()
        parameters = ["synchronous_commit"]
        parameters += ["synchronous_standby_names"] if s["synchronous_standby_names"] else []
        parameters += [name for name in ("fsync", "full_page_writes") if s[name] == "off"]
        durability = ", ".join(f"{name}={s[name]}" for name in parameters)
        version = f"pg-{s['server_version'].split()[0]}"
        return TargetFacts(tuple(self._members), sync_standbys(s), version, "", 0, durability)

    def _settings(self) -> dict[str, str]:
        """Return the server's settings. Raises TargetError."""
        with self._database_errors("query"):
            rows = ledger.run_statement(self._endpoints, self._login, "SELECT name, setting FROM pg_settings")
        return {str(name): str(value) for name, value in rows}

    def workload_kinds(self) -> Mapping[str, str]:
        return WORKLOADS

    def workloads(self, kind: str, rate: float, timeout_s: float) -> Sequence[Workload]:
        """Create the workload of this kind. Raises TargetError."""
        if kind == "ledger":
            self._ledger = Ledger(kind, rate, self._endpoints, self._login, timeout_s)
            return [self._ledger]
        if kind == SESSIONS:
            return [Ledger(kind, rate, self._endpoints, self._login, timeout_s, sessions=None)]
        if kind == "ledger-read":
            if self._ledger is None:
                raise TargetError("ledger-read reads the writes of ledger; add ledger to the workloads.")
            # Of several hosts, reads go to the writable one, so they must see every acknowledged write.
            return [
                LedgerReads(
                    kind, rate, self._endpoints, self._login, self._ledger, fresh=True, timeout_s=timeout_s
                )
            ]
        raise TargetError(f"There is no workload {kind}; available: {', '.join(WORKLOADS)}.")

    def load(self, experiment: Experiment, run: str) -> Callable[[History], Load]:
        rates, timeout_s = experiment.workloads, experiment.timeout_s or ledger.TIMEOUT_S
        workloads = build_workloads(partial(self.workloads, timeout_s=timeout_s), rates)
        writes = sum(rate for kind, rate in rates.items() if kind in ("ledger", SESSIONS))
        settings = self._settings()
        if sync_standbys(settings) and writes:
            # A commit that waits for a synchronous standby keeps its connection slot.
            most = int(settings["max_connections"])
            self._say(
                f"if no standby acknowledges, {writes:g} writes per second use up max_connections ({most}) within "
                f"{most / writes:.0f} s; clients are then refused for that reason"
            )
        return lambda history: LocalLoad(workloads, history, run)

    def observers(self) -> Sequence[Observer]:
        samples = node_samples(self._members, self._login, SAMPLE_S, keeps_sessions=False)
        return [samples, MachineLoad()]

    def on_node(self, member: str, run: str) -> Recorder:
        """Raise TargetError, because a DSN gives no access to the server's machine."""
        raise TargetError(f"Nothing can be run on {member}: it is known only by its DSN.")

    def fault_kinds(self) -> Mapping[str, str]:
        return {KIND: self._inject} if self._inject else {}

    def fault(self, kind: str, on: str) -> Fault:
        """Return the fault that runs the --inject command. `on` is ignored. Raises TargetError."""
        if kind != KIND or not self._inject:
            raise TargetError(f"There is no fault {kind}; give --inject CMD.")
        return ShellFault(self._inject, self._heal, self._say)

    def troubles(self) -> list[str]:
        """Report hosts that do not answer, the lack of a writable host, and a failing --ready command."""
        found, writable = [], False
        for member, endpoint in self._members.items():
            try:
                writable |= not ledger.recovering(endpoint, self._login)
            except psycopg2.Error as error:
                found.append(f"{member} does not answer: {ledger.one_line_error(error)}")
        if not found and not writable:
            found.append(f"{', '.join(self._members)}: read-only.")
        output: list[str] = []
        if self._ready and not found:
            try:
                run(self._ready, "--ready", output.append, READY_S)
            except TargetError as error:
                found.append(" ".join([str(error), *"".join(output).splitlines()[-1:]]))
        return found

    def present(self, run: str) -> Iterator[Present]:
        self._runs.add(run)
        with self._database_errors("read back"):
            yield from ledger.present(self._members, {"ledger": self._login}, run)

    def heal(self) -> list[str]:
        """Run the --heal command. Raises TargetError, also when none was given."""
        if not self._heal:
            raise TargetError("With --dsn there is no built-in way to undo a fault: give --heal CMD.")
        run(self._heal, "--heal", self._say, ShellFault.timeout_s)
        return [f"ran {self._heal}"]
