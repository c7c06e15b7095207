"""`ha unlock` against an HTTP server: what it shows, what it asks, and what it refuses."""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
from rich.console import Console

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.commands import status, unlock
from ha.commands.unlock_advice import unlock_advice
from ha.failover.unlock import decide_unlock
from ha.net.http import Answer, Route
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Lost, Record, Term
from ha.quorum.recovery import Unlock
from ha.quorum.vote_record import quorum_of
from ha.tests.local_http import serving

SETTINGS = Settings.parse(RAW, Secrets(read_token="read", peer_token="peer"), me="postgres-0")
MINE = NodeStatus(
    "postgres-0", "standby", 2, 100, has_replayed_all_wal=True, vote_record=Record(Epoch(4), Epoch(4))
)
GONE = {"name": "postgres-1", "error": "no answer in 2 s"}


@dataclass
class Agent:
    """A fake agent of the instance that is to be promoted."""

    settings: Settings = SETTINGS
    accounts: list[Any] = field(
        default_factory=lambda: [MINE.to_json(), GONE, {**GONE, "name": "postgres-2"}]
    )
    received: list[Any] = field(default_factory=list)
    answer: Answer = field(default_factory=lambda: Answer(200, "promoted as primary of 6"))

    def run(self, *, yes: bool = False, typed: str | None = None, without: Sequence[str] = ()) -> int:
        return unlock.unlock(self.settings, yes=yes, prompt=_typing(typed), without=without)


def _typing(text: str | None) -> Callable[[str], str]:
    def prompt(_: str) -> str:
        if text is None:
            raise EOFError
        return text

    return prompt


@pytest.fixture
def agent(monkeypatch: pytest.MonkeyPatch) -> Iterator[Agent]:
    fake = Agent()

    def answer(body: Any) -> Answer:
        fake.received.append(body)
        return fake.answer

    with serving([Route("POST", "/unlock", answer, "peer")]) as port:
        fake.settings = replace(SETTINGS, agent_port=port)
        monkeypatch.setattr(unlock, "collect", lambda settings: status.Report(tuple(fake.accounts), (), ()))
        yield fake


def test_unlock_warns_of_data_loss_and_does_nothing_unless_the_namespace_is_typed(
    agent: Agent, capsys: pytest.CaptureFixture[str]
) -> None:
    assert [agent.run(typed=typed) for typed in ("postgres-0", "", None)] == [1, 1, 1]
    out, err = capsys.readouterr()
    assert "Acknowledged writes that exist only on postgres-1 and postgres-2 will be LOST" in out
    assert "nothing was done" in err
    assert "or with --yes" in err
    assert not agent.received


@pytest.mark.parametrize("how", [{"typed": "kube-flask"}, {"yes": True}])
def test_a_confirmed_unlock_promotes_the_instance(
    agent: Agent, how: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    assert agent.run(**how) == 0
    assert agent.received == [{"voters": [0]}]
    assert "ha unlock: promoted as primary of 6" in capsys.readouterr().out


def test_the_agents_refusal_is_printed(agent: Agent, capsys: pytest.CaptureFixture[str]) -> None:
    agent.answer = Answer(
        409, "the instances that can vote are now postgres-0, postgres-2; run the command again"
    )
    assert agent.run(yes=True) == 1
    assert "run the command again" in capsys.readouterr().err


def test_unlock_is_refused_if_an_ordinary_election_is_possible(
    agent: Agent, capsys: pytest.CaptureFixture[str]
) -> None:
    agent.accounts[1] = replace(MINE, name="postgres-1").to_json()
    assert agent.run(yes=True) == 1
    assert "2 of 3 instances can vote" in capsys.readouterr().err
    assert not agent.received


def test_an_instance_with_an_unknown_position_must_be_excluded_by_name(
    agent: Agent, capsys: pytest.CaptureFixture[str]
) -> None:
    agent.accounts[1] = replace(MINE, name="postgres-1", role="stopped", has_replayed_all_wal=False).to_json()
    assert agent.run(yes=True) == 1
    assert "give up the writes that only it has (--without postgres-1)" in capsys.readouterr().err
    assert agent.run(yes=True, without=["postgres-7"]) == 1
    assert (
        "--without postgres-7: the other voting instances are postgres-1, postgres-2"
        in capsys.readouterr().err
    )
    assert not agent.received
    assert agent.run(yes=True, without=["postgres-1"]) == 0
    assert agent.received == [{"voters": [0], "without": ["postgres-1"]}]


def test_the_table_shows_the_vote_record_and_position_of_every_instance() -> None:
    fake = {
        "postgres-0": replace(MINE, vote_record=Record(Epoch(7), Epoch(4), frozenset({Epoch(7)}))),
        "postgres-1": None,
        "postgres-2": NodeStatus("postgres-2", "empty", vote_record=Lost("there is none", blank=True)),
    }
    page = io.StringIO()
    unlock.render_records(fake, {"postgres-1": GONE}, Console(file=page, width=140))
    lines = page.getvalue().splitlines()
    for name, words in (("0", ["7", "4", "2@0/64"]), ("1", ["no answer in 2 s"]), ("2", ["there is none"])):
        (line,) = (line for line in lines if f"postgres-{name}" in line)
        assert all(word in line for word in words), line


def test_unlock_is_refused_if_the_local_agent_does_not_respond() -> None:
    silent = {"postgres-0": None, "postgres-1": replace(MINE, name="postgres-1"), "postgres-2": None}
    assert "the agent of postgres-0 does not respond" in str(
        decide_unlock(SETTINGS, quorum_of(SETTINGS), silent)
    )
    assert decide_unlock(
        SETTINGS, quorum_of(SETTINGS), {**silent, "postgres-0": MINE, "postgres-1": None}
    ) == Unlock((0,), (1, 2))


def test_messages_name_pods_instead_of_ordinals() -> None:
    ahead = replace(MINE, name="postgres-3", lsn=200)
    five = Settings.parse(
        {**RAW, "members": [f"postgres-{i}.x" for i in range(5)], "sync_standbys": 2}, Secrets(), "postgres-0"
    )
    fake = {**dict.fromkeys(m.name for m in five.members), "postgres-0": MINE, "postgres-3": ahead}
    assert str(decide_unlock(five, quorum_of(five), fake)).startswith("postgres-3 has more WAL (")


def test_an_unparsable_status_counts_as_unreachable() -> None:
    assert unlock.read_records({"postgres-0": MINE.to_json(), "postgres-1": GONE}) == {
        "postgres-0": MINE,
        "postgres-1": None,
    }


RECORD = Record(Epoch(4), Epoch(4), history=(Term(Epoch(4), 0, 2),))
OTHER = replace(MINE, name="postgres-1", vote_record=RECORD)


@pytest.mark.parametrize(
    ("other", "command"),
    [
        pytest.param(None, "`kube-flask unlock postgres-0`", id="no quorum"),
        pytest.param(OTHER, None, id="a quorum"),
        pytest.param(replace(OTHER, damage="base/4"), None, id="a damaged standby that is not ahead"),
        pytest.param(replace(OTHER, role="starting", has_replayed_all_wal=False), None, id="a cold start"),
        pytest.param(replace(OTHER, role="stopped", upgrading=True), None, id="a major upgrade"),
        pytest.param(replace(OTHER, lsn=101, damage="x", streaming=True), None, id="an unreachable primary"),
        pytest.param(replace(OTHER, role="primary"), None, id="a promotion is under way"),
        pytest.param(
            replace(OTHER, lsn=101, promotion_error="no slots"),
            "`kube-flask unlock postgres-0 --without postgres-1`",
            id="the standby with the most WAL cannot be promoted",
        ),
    ],
)
def test_the_status_names_the_command_only_if_no_election_can_succeed(other, command):
    nodes = [
        replace(MINE, vote_record=RECORD).to_json(),
        other.to_json() if other else GONE,
        {**GONE, "name": "postgres-2"},
    ]
    advice = list(unlock_advice(SETTINGS, nodes))
    assert advice[-1].endswith(command) if command else not advice


EMPTY = NodeStatus("", "empty", has_complete_data=False, vote_record=Lost("none", blank=True))
REWINDING = replace(EMPTY, role="stopped", vote_record=MINE.vote_record)


@pytest.mark.parametrize(
    ("first", "second", "is_advised"),
    [
        pytest.param(REWINDING, EMPTY, True, id="the last data is half rewound"),
        pytest.param(
            EMPTY, replace(EMPTY, vote_record=Record(Epoch(0))), True, id="a clone has lost its source"
        ),
        pytest.param(EMPTY, EMPTY, False, id="a new cluster"),
        pytest.param(replace(EMPTY, vote_record=Record(Epoch(0))), EMPTY, False, id="initdb is retried"),
        pytest.param(replace(REWINDING, role="starting"), EMPTY, False, id="a clone is being verified"),
        pytest.param(
            REWINDING, replace(REWINDING, has_complete_data=True), False, id="complete data is down"
        ),
        pytest.param(REWINDING, None, False, id="an instance does not answer"),
    ],
)
def test_the_status_names_a_restore_only_if_no_data_is_left(first, second, is_advised) -> None:
    nodes = [
        {**(one.to_json() if one else GONE), "name": f"postgres-{ordinal}"}
        for ordinal, one in enumerate((first, second, EMPTY))
    ]
    settings = replace(SETTINGS, backup=replace(SETTINGS.backup, kind="volume"))
    assert any("restore --in-place" in line for line in unlock_advice(settings, nodes)) is is_advised
