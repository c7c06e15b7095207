"""Keep the instances' addresses in the pod's own /etc/hosts, so that no failover waits for DNS.

When a node dies, the name server on it remains an endpoint of the DNS Service for 40 s. An instance must stop its
walreceiver before it votes in an election, and a walreceiver that is blocked in a lookup cannot be stopped.

While the right instance answers at its known address, the agent keeps that address and looks nothing up. Otherwise it
queries the Kubernetes API, or DNS if the API does not answer, and verifies the result. It uses dnspython, which sends
each attempt from a new port. glibc's attempts share one socket, so conntrack would send them all to the same dead name
server.

All other processes in the pod (the walreceiver, repmgrd, pgpool, libpq and Python) use the file. The image's
nsswitch.conf says `hosts: files dns`, and glibc reads /etc/hosts for every lookup. The kubelet does not manage the file
if a container has its own mount at that path, so the pod's manifest mounts a copy there for the agent to write.
"""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, lru_cache, partial
from pathlib import Path

import dns.exception
import dns.inet
import dns.message
import dns.name
import dns.rdatatype
import dns.resolver

from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.settings import Member, Settings
from ha.net.address_choice import Hint, choose
from ha.net.identity import IdentityCheck, Reply
from ha.net.pod_addresses import PODS, PodAddresses

__all__ = ["ABSENT", "TRY_S", "Hosts", "LookupResult", "Names", "addresses", "lookup"]

log = logging.getLogger("ha.dns")

PERIOD_S = 0.5
"""The interval between two lookups of an instance that does not answer."""
API_S = 0.25
"""How long a lookup waits for the Kubernetes API before it asks DNS."""
FORMER = 4
"""How many addresses that were given up are remembered for each instance."""
SLOW_S = 1.0
"""A lookup that takes longer has failed. The pods' resolv.conf has the same timeout."""
TRY_S = 0.25
"""Timeout of one attempt. Three attempts fit into a lookup, because one of two name servers may be down."""
BEGIN = "# kube-flask: the members as DNS named them last; the agent writes these lines"
SIZE = 4096
"""The file is padded to glibc's buffer size in bytes, so that a reader gets all of it with one read()."""
ADDRESS_WIDTH = 39
"""The longest IPv6 address in text."""
ABSENT = "255.255.255.255"
"""The address written for a pod that does not exist. TCP refuses to connect to it at once (ENETUNREACH).

With the pod's old address, every new pgpool session would hang until the agent detaches that instance.
"""
UNKNOWN = "#"
BLANK = b" " * 63 + b"\n"

Resolve = Callable[[str, float], str]
"""Resolves a full host name, with a timeout per attempt in seconds. It raises the same errors as `resolve`."""


@dataclass(frozen=True)
class LookupResult:
    """The address in use for one instance, and the outcome of its latest lookup.

    - gone: the pod has no address at which it could answer. A later DNS timeout does not change that.
    - began: the monotonic start time of a DNS query that is still running, else None.
    - verified: the instance answered at the address when it was last checked.
    """

    address: str = ""
    error: str = ""
    failed: bool = False
    gone: bool = False
    began: float | None = None
    verified: bool = False


GONE = LookupResult(error="no pod is known under its name", gone=True)


def dns_is_failing(known: Sequence[LookupResult], now: float) -> bool:
    """Return whether DNS is failing: a lookup got no answer, or is overdue.

    One name is enough, because only some lookups fail when one of two name servers is down.
    """
    return any(k.failed or (k.began is not None and now - k.began > SLOW_S) for k in known)


def merge_lookup(
    known: Mapping[str, LookupResult], name: str, found: LookupResult
) -> dict[str, LookupResult]:
    """Return the known addresses after one lookup. A timeout keeps the old address; only an answer removes it.

    An address belongs to only one instance, or one agent could answer for two. It belongs to the instance that answers
    there, else to the one for which it was found last.
    """
    is_taken = any(k.verified and k.address == found.address for n, k in known.items() if n != name)
    if is_taken and not found.verified:
        found = GONE
    if found.failed:
        return {**known, name: replace(found, address=known[name].address, gone=known[name].gone)}
    others = {
        n: replace(k, address="", verified=False) if found.address and k.address == found.address else k
        for n, k in known.items()
    }
    return {**others, name: found}


def resolve(host: str, patience_s: float) -> str:
    """Query the name servers of resolv.conf. An IP address is returned as it is.

    Raises NXDOMAIN or NoAnswer for an unknown name, and another DNSException if no name server answers.
    """
    if _is_address(host):
        return host
    resolver, deadline = _resolver(patience_s), time.monotonic() + SLOW_S
    with suppress(OSError, ValueError, dns.exception.DNSException):
        if address := _first_attempt(resolver, host):
            return address
    # The name is absolute, so no search domains are tried.
    name = dns.name.from_text(host)
    try:
        return str(resolver.resolve(name, "A", lifetime=deadline - time.monotonic())[0])
    except dns.resolver.NoAnswer:
        return str(resolver.resolve(name, "AAAA")[0])


_is_address = cache(dns.inet.is_address)


def _first_attempt(resolver: dns.resolver.Resolver, host: str) -> str:
    """Query the first name server for an IPv4 address, and return "" for any other answer.

    This is a fast path. Building and parsing messages is most of a lookup's cost. Repeated messages differ only in
    their IDs, so both the built queries and the parsed responses are cached.
    """
    server, query_id = str(resolver.nameservers[0]), os.urandom(2)
    with socket.socket(socket.AF_INET6 if ":" in server else socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(resolver.timeout)
        udp.connect((server, resolver.port))
        udp.send(query_id + _query(host))
        response = udp.recv(512)
    return _address_in(response[2:], host) if response[:2] == query_id else ""


@cache
def _query(host: str) -> bytes:
    return dns.message.make_query(host, "A").to_wire()[2:]


@lru_cache(maxsize=512)
def _address_in(response: bytes, host: str) -> str:
    name, message = dns.name.from_text(host), dns.message.from_wire(bytes(2) + response)
    return next(
        (str(one[0]) for one in message.answer if one.name == name and one.rdtype == dns.rdatatype.A), ""
    )


@cache
def _resolver(patience_s: float) -> dns.resolver.Resolver:
    # A pod's resolv.conf never changes, and reading it would take most of each lookup's time.
    resolver = dns.resolver.Resolver()
    resolver.timeout = patience_s
    resolver.lifetime = SLOW_S
    return resolver


def lookup(host: str, patience_s: float, question: Resolve = resolve) -> LookupResult:
    """Look up one name, and return its address or the error as a value."""
    try:
        return LookupResult(question(host, patience_s))
    except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
        return GONE
    except (dns.exception.DNSException, OSError) as error:
        return LookupResult(error=f"no name server answers: {type(error).__name__}", failed=True)


def render_hosts(base: str, addresses: Mapping[str, str]) -> bytes:
    """Render /etc/hosts: `base` unchanged, then one line per instance. An empty address is commented out.

    Every line has a fixed position and length, so a reader that sees half of an update still gets whole lines. A name
    or address that is already in `base` is this pod's own, and is not written again.
    """
    taken = set(base.split())
    lines = [base.rstrip("\n"), BEGIN]
    for host, address in addresses.items():
        if host not in taken:
            known = address if address and address not in taken else UNKNOWN
            lines.append(f"{known:<{ADDRESS_WIDTH}} {host} {host.split('.', 1)[0]}")
    text = ("\n".join(lines) + "\n").encode()
    return text + (BLANK * (SIZE // len(BLANK)))[len(text) % SIZE :]


def parse_hosts(text: str) -> tuple[str, dict[str, str]]:
    """Undo `render_hosts`: the base, and the addresses that were known when the file was written."""
    base, _, block = text.partition(BEGIN)
    found = (line.split() for line in block.splitlines())
    return base, {words[1]: words[0] for words in found if len(words) > 1 and words[0] != UNKNOWN}


class Hosts:
    """Maintains the hosts file at `path`, if there is one. An error is logged once, and lookups then use DNS."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._complained = False
        self._written: dict[str, str] | None = None
        self.held: frozenset[str] = frozenset()
        """The host names for which this agent has written an address into the file."""
        self._base, self.known = "", dict[str, str]()
        try:
            if path is not None:
                self._base, self.known = parse_hosts(path.read_text())
        except (OSError, ValueError) as error:
            self._complain(error)

    def put(self, addresses: Mapping[str, str]) -> None:
        """Write the addresses unless they are unchanged. Not thread-safe."""
        if self._path is None or addresses == self._written:
            return
        content = render_hosts(self._base, addresses)
        try:
            # Write in place, because a single-file mount does not follow a rename. Use one write() without truncating,
            # because other processes read at any time. "r+" does not create the file if the mount is missing.
            with self._path.open("r+b", buffering=0) as file:
                if file.write(content) != len(content):
                    raise OSError(f"{self._path}: written in part")
        except OSError as error:
            self.held = frozenset()
            return self._complain(error)
        self._written = dict(addresses)
        self.held = frozenset(parse_hosts(content.decode())[1])
        known = (
            f"{h.split('.', 1)[0]} {'has no pod' if a == ABSENT else a}" for h, a in addresses.items() if a
        )
        log.info("names: %s", ", ".join(known) or "no address is known")

    def _complain(self, error: Exception) -> None:
        if not self._complained:
            log.warning("no names in %s: %s", self._path, error)
        self._complained = True


NOWHERE = Hosts(None)


class Names:
    """Tracks each instance's address, in one thread per instance that is expected or still has an address.

    - hosts: the file to maintain. It also has the addresses that this pod knew before its container restarted.
    - changed: called when a lookup's outcome differs from the previous one.
    - is_expected: whether an instance should be tracked at present.
    - settings: how to reach the agents. Without it, no address is verified.
    - promoted: called when an instance at a verified address has become primary.
    """

    def __init__(
        self,
        members: Sequence[Member],
        changed: Callable[[], None],
        hosts: Hosts = NOWHERE,
        question: Resolve = resolve,
        is_expected: Callable[[Member], bool] = lambda member: True,
        *,
        settings: Settings | None = None,
        pods: PodAddresses = PODS,
        promoted: Callable[[], None] = lambda: None,
    ) -> None:
        self._checks = {m.name: IdentityCheck(settings, m, promoted) for m in members} if settings else {}
        self._pods = pods
        self._former: dict[str, tuple[str, ...]] = {m.name: () for m in members}
        self._is_expected = is_expected
        self._members = members
        self._changed = changed
        self._hosts = hosts
        self._question = question
        self._known = {m.name: _restored(hosts.known.get(m.host, "")) for m in members}
        self._learning = threading.Lock()
        self._is_stopped = False
        self._looked_up = {m.name: threading.Event() for m in members}
        self._threads = [
            TaskThread(
                PeriodicTask("names", PERIOD_S, partial(self._track, m)),
                needed=partial(self._is_tracked, m),
                cleanup=self._checks[m.name].close if settings else lambda: None,
            )
            for m in members
        ]

    def start(self) -> None:
        """Look up every name once, waiting at most SLOW_S, and then continue in the background."""
        self._start_threads()
        deadline = time.monotonic() + SLOW_S
        for member in filter(self._is_tracked, self._members):
            self._looked_up[member.name].wait(max(0.0, deadline - time.monotonic()))

    def stop(self) -> None:
        """Stop the lookups. Each thread closes its connection when it exits."""
        self._is_stopped = True

    def of(self, name: str) -> LookupResult:
        """Return the latest outcome for this instance."""
        return self._known[name]

    @property
    def dns_is_failing(self) -> bool:
        """Whether DNS is failing for an instance that is not in /etc/hosts."""
        held, known = self._hosts.held, self._known
        return dns_is_failing([known[m.name] for m in self._members if m.host not in held], time.monotonic())

    def _is_tracked(self, member: Member) -> bool:
        return not self._is_stopped and (self._is_expected(member) or self.of(member.name) != LookupResult())

    def _start_threads(self) -> None:
        for thread in self._threads:
            thread.start()

    def _track(self, member: Member) -> float:
        """Update one instance's address, and return the seconds until the next update."""
        # An instance may have been added. Until its thread starts, DNS resolves its name.
        self._start_threads()
        before, check = self.of(member.name), self._checks.get(member.name)
        is_expected, began = self._is_expected(member), time.monotonic()
        now = self._end(member.name, self._find(member) if is_expected else LookupResult())
        self._looked_up[member.name].set()
        if is_expected and now != before:
            self._changed()
        if check and now.verified:
            # An agent that closes each connection at once must not make this a busy loop.
            return 0.0 if check.wait() else max(0.0, began + PERIOD_S - time.monotonic())
        if check:
            check.close()
        return PERIOD_S

    def _find(self, member: Member) -> LookupResult:
        current, identity = self.of(member.name).address, self._checks.get(member.name)
        check = identity.check if identity else lambda _: Reply.NONE
        reply = check(current) if current else Reply.NONE
        if reply is Reply.RIGHT:
            return LookupResult(current, verified=True)
        # Wait longer for the API if no address is known. Only an outdated address in use can delay a failover.
        address = self._pods.of_pod(member.name, API_S if current else 2 * API_S)
        found = self._ask_dns(member) if address is None else LookupResult(address)
        hint = None if found.failed else Hint(found.address, cached=address is None)
        choice = choose(current, reply, hint, self._former[member.name], check)
        if choice is None:
            return found
        return LookupResult(choice.address, verified=choice.verified) if choice.address else GONE

    def _ask_dns(self, member: Member) -> LookupResult:
        with self._learning:
            before = self._known[member.name]
            self._known = {**self._known, member.name: replace(before, began=time.monotonic())}
        # After a failure, give one attempt the whole time: the machine may be too busy to answer a short one.
        return lookup(member.host, SLOW_S if before.failed else TRY_S, self._question)

    def _end(self, name: str, found: LookupResult) -> LookupResult:
        with self._learning:
            known = merge_lookup(self._known, name, found)
            for each, before in self._known.items():
                if before.address not in ("", known[each].address):
                    earlier = (one for one in self._former[each] if one != before.address)
                    self._former[each] = (*earlier, before.address)[-FORMER:]
            # Write the file first, because a thread that sees the new address may resolve the name at once.
            self._hosts.put({m.host: _line(known[m.name]) for m in self._members})
            self._known = known
        return known[name]


def _line(known: LookupResult) -> str:
    return ABSENT if known.gone else known.address


def _restored(address: str) -> LookupResult:
    return LookupResult(gone=True) if address == ABSENT else LookupResult(address)


def addresses(host: str, port: int) -> list[str]:
    """Return all addresses of a headless Service, or an empty list if its name does not resolve."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except socket.gaierror:
        return []
    return sorted({str(address[0]) for *_, address in found})
