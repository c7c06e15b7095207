"""The states, and the manual's diagram of them. Run this module as a program to regenerate the diagram."""

import re
from pathlib import Path

from ha.decider.decide import RULES
from ha.decider.state import TRANSITIONS, State

PAGE = Path(__file__).parents[3] / "docs/design/failover.md"
BLOCK = re.compile(r"(?<=<!-- states:begin -->\n).*(?=<!-- states:end -->)", re.DOTALL)


def diagram():
    def node(state):
        return state.value.replace("-", "_")

    arrows = [
        f"  {node(state)} --> {node(after)}: {cause}"
        for state, following in TRANSITIONS.items()
        for after, cause in following.items()
    ]
    ends = [f"  {node(state)} --> stopped" for state, following in TRANSITIONS.items() if not following]
    return "\n".join(["```mermaid", "stateDiagram-v2", "  [*] --> stopped", *arrows, *ends, "```", ""])


def test_every_state_has_rules_and_can_be_reached():
    assert set(RULES) == set(TRANSITIONS) == set(State)
    assert {after for following in TRANSITIONS.values() for after in following} == set(State) - {
        State.STOPPED
    }


def test_the_manual_has_the_current_diagram():
    assert BLOCK.search(PAGE.read_text())[0] == diagram()


if __name__ == "__main__":
    PAGE.write_text(BLOCK.sub(diagram(), PAGE.read_text()))
