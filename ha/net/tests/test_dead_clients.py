"""Detecting, from the kernel's table of connections, a client that died while it was being sent a result."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.net.dead_clients import DeadClients, unacknowledged

HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
LINE = " 0: 0A00000A:{port:04X} 0B00000A:9C40 01 {unsent:08X}:00000000 {timer}:00000A3C {times:08X} 999 0 {inode} 1\n"


def table(port: int = 5432, unsent: int = 90, timer: str = "01", times: int = 9, inode: int = 77) -> str:
    return HEAD + LINE.format(port=port, unsent=unsent, timer=timer, times=times, inode=inode)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (table(), [77]),
        (table(port=5433, times=12), [77]),
        # A network that loses packets for a while.
        (table(times=5), []),
        # A live client that has stopped reading, such as a pager. The kernel sends zero window probes.
        (table(timer="04", times=30), []),
        # An idle client, which TCP keepalive covers.
        (table(unsent=0, timer="02", times=0), []),
        # A connection to a port that is not watched.
        (table(port=40000), []),
    ],
)
def test_which_connections_count_as_dead(text: str, found: list[int]) -> None:
    assert list(unacknowledged(text, (5432, 5433))) == found


def test_only_the_process_that_serves_the_dead_client_is_terminated(tmp_path: Path) -> None:
    (tmp_path / "net").mkdir()
    (tmp_path / "net" / "tcp").write_text(table())
    for pid, inode in ((10, 76), (11, 77)):
        (tmp_path / str(pid) / "fd").mkdir(parents=True)
        (tmp_path / str(pid) / "fd" / "5").symlink_to(f"socket:[{inode}]")
        (tmp_path / str(pid) / "stat").write_text(f"{pid} (postgres) S 1 {pid} {pid} 0 -1 0\n")
    ended: list[int] = []
    looks = DeadClients((5432,), ended.append, tmp_path)
    looks.check()
    assert ended == [11]
    (tmp_path / "net" / "tcp").write_text(table(times=0))
    looks.check()
    assert ended == [11]


def test_the_connections_are_read_only_after_a_retransmission(tmp_path: Path) -> None:
    (tmp_path / "net").mkdir()
    (tmp_path / "net" / "tcp").write_text(table())
    (tmp_path / "11" / "fd").mkdir(parents=True)
    (tmp_path / "11" / "fd" / "5").symlink_to("socket:[77]")
    (tmp_path / "11" / "stat").write_text("11 (postgres) S 1 11 11 0 -1 0\n")
    ended: list[int] = []
    looks, counts = DeadClients((5432,), ended.append, tmp_path), []
    for retransmitted in (8, 8, 9):
        (tmp_path / "net" / "snmp").write_text(
            f"Ip: Forwarding\nIp: 1\nTcp: OutSegs RetransSegs\nTcp: 50 {retransmitted}\n"
        )
        looks.check()
        counts.append(len(ended))
    assert counts == [1, 1, 2]
