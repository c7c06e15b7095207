"""What a replay's restore_command gets from the prefetch. test_restore_server_states.py has a real replay."""

import subprocess
from contextlib import closing

import pytest

from ha.backup.restore import wal_prefetch
from ha.backup.restore.wal_prefetch import AHEAD, FETCHES, WalPrefetch
from ha.postgres.wal.wal_names import Segment

WHOLE = "printf early >$0"


class Replay:
    """Requests segments as PostgreSQL does. `script` is the prefetch, with its destination as $0."""

    def __init__(self, data):
        (data / "pg_wal").mkdir()
        self.data, self.script, self.started = data, WHOLE, []
        self.prefetch = WalPrefetch(data, self.command)
        self.prefetch.poll()

    def command(self, name, to):
        self.started.append(name)
        return ["sh", "-c", self.script, str(to)]

    def request(self, number, timeline=1):
        command = self.prefetch.restore_command("printf direct >%p")
        command = command.replace("%f", Segment(number, timeline).name).replace("%p", "pg_wal/RECOVERYXLOG")
        subprocess.run(command, shell=True, cwd=self.data, check=True)
        return (self.data / "pg_wal" / "RECOVERYXLOG").read_text()

    def settle(self):
        for _ in range(AHEAD // FETCHES + 1):
            self.prefetch.poll()
            for fetch in self.prefetch._fetches.values():
                fetch.wait()


@pytest.fixture
def replay(tmp_path, monkeypatch):
    monkeypatch.setattr(wal_prefetch, "SEGMENT_BYTES", len("early"))
    monkeypatch.setattr(wal_prefetch, "MIN_FREE", 0)
    made = Replay(tmp_path)
    with closing(made.prefetch):
        yield made
    assert [file.name for file in (tmp_path / "pg_wal").iterdir()] == ["RECOVERYXLOG"]


def test_the_next_segments_are_ready_and_a_new_timeline_replaces_them(replay):
    assert replay.request(250) == "direct"
    replay.settle()
    assert [replay.request(number) for number in range(251, 260)] == ["early"] * AHEAD + ["direct"]
    replay.settle()
    assert replay.request(260, timeline=2) == "direct"
    replay.settle()
    assert {file.name[:8] for file in replay.data.glob("pg_wal/prefetched/0*")} == {"00000002"}


@pytest.mark.parametrize("script", [f"{WHOLE}; exit 1", "printf ea >$0"], ids=["failed", "short"])
def test_a_bad_fetch_is_neither_used_nor_repeated(replay, script):
    replay.script = script
    replay.request(1)
    replay.settle()
    replay.settle()
    assert (replay.request(2), len(replay.started)) == ("direct", AHEAD)


def test_fetches_that_hang_hold_up_nothing(replay):
    replay.script = "exec sleep 60"
    replay.request(1)
    replay.prefetch.poll()
    replay.prefetch.poll()
    fetches = list(replay.prefetch._fetches.values())
    assert replay.request(2) == "direct"
    replay.prefetch.close()
    assert [fetch.returncode for fetch in fetches] == [-9] * FETCHES


def test_a_nearly_full_volume_gets_its_space_back(replay, monkeypatch):
    replay.request(1)
    replay.settle()
    monkeypatch.setattr(wal_prefetch, "MIN_FREE", 1 << 60)
    replay.settle()
    assert list(replay.data.glob("pg_wal/prefetched/0*")) == []
