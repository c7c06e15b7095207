"""The banner of the /cluster page: the verdict of `ha status`, in words that a public page may show.

The messages of `ha status` quote addresses, role names and PostgreSQL's errors, so the page only counts them.
"""

from __future__ import annotations

from typing import Any, Literal, NamedTuple

from app.agents import Answer, Poll
from app.diagram import Box, Diagram
from ha.status.model import InstanceStatus, PoolerStatus
from ha.status.verdict import Health, Verdict, judge

__all__ = ["Banner", "banner"]


class Banner(NamedTuple):
    """A state and its reason. With "down", writes wait or fail."""

    state: Literal["healthy", "degraded", "down", "unknown"]
    text: str


def banner(shown: Diagram, poll: Poll) -> Banner:
    """Judge the cluster that the diagram shows."""
    if unknown := _why_unknown(shown):
        return Banner("unknown", unknown)
    primary = f"{shown.primary} is primary. " if shown.primary else ""
    verdict = _verdict(shown, poll)
    if verdict.health is not Health.HEALTHY:
        if down := _why_down(shown):
            return Banner("down", primary + down)
        number = "1 problem" if len(verdict.reasons) == 1 else f"{len(verdict.reasons)} problems"
        return Banner(
            "degraded",
            primary + (" ".join(_missing(shown)) or f"The command kube-flask status explains {number}."),
        )
    if any(_serving(poll, box).is_late for box in (*shown.instances, *shown.poolers)):
        return Banner("unknown", primary + "The check of new logins has not finished.")
    return Banner("healthy", primary + "No problem was found.")


def _why_unknown(shown: Diagram) -> str:
    if not any(box.answers for box in shown.instances):
        return "This page has no answer from any instance."
    late = [box.name or "a pooler" for box in (*shown.instances, *shown.poolers) if box.is_late]
    if late:
        return f"Waiting for an answer from {', '.join(late)}."
    streamed_from = [box.name for box in shown.instances if box.role == "unknown"]
    if streamed_from and not shown.primary:
        return f"The agent of {streamed_from[0]} does not answer, but a standby still streams from it."
    return ""


def _verdict(shown: Diagram, poll: Poll) -> Verdict:
    def status(box: Box, answer: Answer | None) -> dict[str, Any]:
        if not (box.answers and answer and answer.body):
            return {"name": box.name, "error": "no answer"}
        serving = _serving(poll, box)
        return {
            **answer.body,
            "serving": {"error": "no answer"} if serving.has_failed else serving.body or {},
        }

    return judge(
        [InstanceStatus.parse(status(box, poll.instances.get(box.key))) for box in shown.instances],
        [PoolerStatus.parse(status(box, poll.poolers.get(box.key))) for box in shown.poolers],
    )


def _serving(poll: Poll, box: Box) -> Answer:
    return poll.serving.get(box.key, Answer(is_late=True))


def _why_down(shown: Diagram) -> str:
    if not shown.primary:
        if any(box.role == "promoted" for box in shown.instances):
            return "A standby is being promoted."
        if sum(box.answers for box in shown.voters) <= len(shown.voters) // 2:
            return "Too few instances answer to elect a primary."
        return "There is no primary."
    if shown.acknowledging < (len(shown.voters) - 1) // 2:
        return "Too few standbys acknowledge its commits."
    if not any(box.answers for box in shown.poolers):
        return "No pooler answers."
    if not any(box.target == shown.primary for box in shown.poolers):
        return "No pooler sends writes to it yet."
    return ""


def _missing(shown: Diagram) -> list[str]:
    """Return a sentence for each pod that is not in its place."""
    sentences = []
    for box in shown.instances:
        if not box.answers:
            sentences.append(f"{box.name} does not answer.")
        elif shown.primary not in (box.name, box.target):
            sentences.append(f"{box.name} does not stream from it.")
    for box in shown.poolers:
        if not box.answers:
            sentences.append("A pooler does not answer.")
        elif box.target != shown.primary:
            sentences.append("A pooler does not send writes to it.")
    return list(dict.fromkeys(sentences))
