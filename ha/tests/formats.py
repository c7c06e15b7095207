"""Write and read the agents' messages and stored files, with whichever release's code runs this program.

- `write FOLDER` and `read FOLDER` print the folder's content in a form that is the same in every release.
- `settings FOLDER` prints some values of its ha.json.
- `epochs FOLDER N` prints the epochs that each of N instances would use.
"""

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from ha.base.settings import Settings
from ha.postgres.monitoring.status import ROLES, NodeStatus, Replica
from ha.quorum.record import Epoch, Lost, Memory, Position, Quorum, Record, Store
from ha.quorum.vote import (
    Answer,
    Granted,
    Refused,
    Request,
    Silent,
    answer_from_json,
    answer_to_json,
    request_from_json,
    request_to_json,
)

QUORUM = Quorum(ordinal=1, members=3, sync_standbys=1)
RECORD = Record.from_json(
    {
        **{"promise": 8, "floor": 7, "holds": [8], "asking": None, "closed": -1, "leading": 4, "forced": -1},
        "reigns": [[0, 0, 1], [7, 1 << 33, 2]],
        "sizes": {"3": 8},
    }
)
MEMORIES: tuple[Memory, ...] = (RECORD, Lost("torn"))
REPLICAS = (Replica("postgres-2", "streaming", "quorum", 10),)
STATUSES = [
    NodeStatus(
        "postgres-1",
        role,
        timeline=2,
        lsn=1 << 34,
        replicas=REPLICAS,
        vote_record=memory,
        primary_in_epoch=Epoch(7),
    )
    for role in ROLES
    for memory in MEMORIES
]
REQUESTS = (
    Request(Epoch(8)),
    Request(Epoch(8), handoff=Epoch(7)),
    request_from_json({"epoch": 17, "handoff": None, "sizes": {"3": 17}}),
)
ANSWERS = (
    Granted(Epoch(8), Position(Epoch(7), 1 << 34)),
    Refused("no", Epoch(9), taken=True),
    Silent("wait"),
    answer_from_json({"granted": 17, "position": [7, 9], "size": 3}),
    answer_from_json({"refused": "lacks", "seen": 16, "taken": False, "sizes": {"3": 7, "5": 16}}),
)


def write(folder: Path) -> None:
    """Write vote.json as on a volume, and the bodies of /status and /vote."""
    Store(folder / "vote.json", QUORUM).write(RECORD)
    messages = {
        "statuses": [status.to_json() for status in STATUSES],
        "requests": [request_to_json(request) for request in REQUESTS],
        "answers": [answer_to_json(answer) for answer in ANSWERS],
    }
    (folder / "messages.json").write_text(json.dumps(messages))


def understood(folder: Path) -> list[str]:
    """Return one line per file and message in the folder. Raises ValueError for one that cannot be parsed."""
    messages = json.loads((folder / "messages.json").read_text())
    statuses = [NodeStatus.from_json(raw) for raw in messages["statuses"]]
    return [
        f"vote.json: {_memory(Store(folder / 'vote.json', QUORUM).read())}",
        *(
            f"{s.name} {s.role} {s.lsn} {s.primary_in_epoch} {len(s.replicas)}: {_memory(s.vote_record)}"
            for s in statuses
        ),
        *(f"request {r.epoch} {r.handoff}" for r in map(request_from_json, messages["requests"])),
        *(f"answer {_answer(a)}" for a in map(answer_from_json, messages["answers"])),
    ]


def epochs(members: int) -> list[list[int]]:
    """Return, for each instance, the epoch (election number) that it would propose after each of the epochs 0 to 99."""
    quorums = [Quorum(ordinal, members, members // 2) for ordinal in range(members)]
    return [[Epoch.above([Epoch(known)], quorum) for known in range(100)] for quorum in quorums]


def _memory(memory: Memory) -> str:
    if isinstance(memory, Lost):
        return f"lost, {memory.why}"
    history = [tuple(term)[:3] for term in memory.to_json()["reigns"]]
    return f"{memory.promise} {memory.floor} {sorted(memory.holds)} {memory.leading} {history}"


def _answer(answer: Answer) -> str:
    match answer:
        case Granted(epoch, position):
            return f"granted {epoch} {tuple(position)}"
        case Refused(why, seen, taken):
            return f"refused {why} {seen} {taken}"
        case Silent(why):
            return f"silent {why}"


def main(words: Sequence[str]) -> str:
    """Run the command, and return its output."""
    verb, folder = words[0], Path(words[1])
    if verb == "settings":
        settings = Settings.load(folder / "ha.json", folder, "postgres-1")
        hosts = [member.host for member in settings.members]
        return f"{hosts} {settings.sync_standbys} {settings.postgres.max_connections}"
    if verb == "epochs":
        return json.dumps(epochs(int(words[2])))
    if verb == "write":
        write(folder)
    return "\n".join(understood(folder))


if __name__ == "__main__":
    print(main(sys.argv[1:]))
