"""An unresponsive standby keeps its walsender only while its agent reports that it is alive."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.failover import dead_walsenders
from ha.failover.dead_walsenders import DeadWalsenders
from ha.postgres.monitoring.progress import Walsender
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.stand_ins import World

SENDER = Walsender("postgres-0", "streaming", 100, pid=7, replied="12:00:00")
STREAMS = NodeStatus("postgres-0", "standby", streaming=True)


@pytest.mark.parametrize(
    ("sender", "replies", "answer", "terminated"),
    [
        pytest.param(SENDER, False, None, [7], id="its node is down"),
        pytest.param(
            SENDER, False, replace(STREAMS, streaming=False), [7], id="it has closed the connection"
        ),
        pytest.param(SENDER, False, STREAMS, [], id="it waits for its disk"),
        pytest.param(
            SENDER, False, NodeStatus("postgres-0", "starting"), [], id="it answers no query in time"
        ),
        pytest.param(SENDER, True, None, [], id="only its agent is silent"),
        pytest.param(replace(SENDER, state="startup"), False, None, [], id="it holds no slot yet"),
        pytest.param(replace(SENDER, name="debezium"), False, None, [], id="a user's consumer"),
    ],
)
def test_which_walsenders_are_terminated(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    sender: Walsender,
    replies: bool,
    answer: NodeStatus | None,
    terminated: list[int],
) -> None:
    signalled: list[int] = []
    monkeypatch.setattr(dead_walsenders, "send", lambda pid, _: signalled.append(pid))
    dead = DeadWalsenders(world.instance.settings)
    for second in range(world.instance.settings.timing.wal_sender_timeout_s + 1):
        assert signalled == []
        dead.terminate([replace(sender, replied=str(second)) if replies else sender], {"postgres-0": answer})
        world.sleep(1)
    assert signalled == terminated
