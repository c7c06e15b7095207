"""An agent reads the vote record (vote.json) that any earlier release has left on its volume."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from e2e.support.release import FIRST, SECOND, SIXTH
from ha.quorum.record import Epoch, Store
from ha.tests.formats import QUORUM, RECORD
from ha.tests.test_two_versions import export

WRITE = """
import json, pathlib, sys
try:
    from ha.quorum.record import Quorum, Record, Store
except ImportError:  # the first release
    from ha.vote.epoch import Seat as Quorum
    from ha.vote.record import Record
    from ha.vote.store import Store
members = int(sys.argv[1])
Store(pathlib.Path("vote.json"), Quorum(1, members, members // 2)).write(Record.from_json(json.load(sys.stdin)))
"""


@pytest.mark.parametrize("commit", [SIXTH, SECOND, FIRST], ids=lambda commit: commit[:7])
def test_the_record_keeps_its_promises_and_its_number_of_instances(commit: str, tmp_path: Path) -> None:
    # The first two releases store the number of instances beside the record, and not in it.
    tree = export(commit, tmp_path)
    for members in (3, 5):
        record = replace(RECORD, sizes=((members, Epoch(8)),))
        command = sys.executable, "-c", WRITE, str(members)
        subprocess.run(command, input=json.dumps(record.to_json()), text=True, cwd=tree, env={}, check=True)
        assert Store(tree / "vote.json", QUORUM).read() == record
