"""The cleanup of an interrupted `kube-flask restore` first ends that run's load, and no other."""

import json
import subprocess
import sys

from ha.backup.partial.running_load import end_load


def test_the_last_cleanup_follows_the_exit_of_the_load() -> None:
    own, *others = processes = [
        subprocess.Popen(
            [sys.executable, "-Sc", "input()", step, json.dumps({"run": run})], stdin=subprocess.PIPE
        )
        for step, run in (("load", "0a0a0a0a"), ("load", "0b0b0b0b"), ("discard", "0a0a0a0a"))
    ]
    exits = []
    try:
        end_load("0a0a0a0a", lambda: exits.append(own.poll()))
        assert exits[-1] is not None
        assert [one.poll() for one in others] == [None, None]
    finally:
        for one in processes:
            one.kill()
            one.communicate()
