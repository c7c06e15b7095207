"""Which address is used for an instance that has not answered at its known one."""

import pytest

from ha.net.address_choice import Choice, Hint, choose
from ha.net.identity import Reply

RIGHT, SLOW, OTHER, NONE = Reply.RIGHT, Reply.SLOW, Reply.OTHER, Reply.NONE
GONE = Choice("")


def api(address: str) -> Hint:
    return Hint(address, cached=False)


def dns(address: str) -> Hint:
    return Hint(address, cached=True)


CASES: dict[str, tuple[str, Reply, Hint | None, dict[str, Reply], Choice | None]] = {
    "a slow instance outranks a denial": ("now", SLOW, dns(""), {}, Choice("now")),
    "a slow instance outranks a cached address": ("now", SLOW, dns("new"), {}, Choice("now")),
    "a slow instance outranks a deleted pod": ("now", SLOW, api(""), {}, Choice("now")),
    "a slow address yields to the instance": ("now", SLOW, dns("new"), {"new": RIGHT}, Choice("new", True)),
    "a slow address yields to the pod's": ("now", SLOW, api("new"), {}, Choice("new")),
    "no answer and a denial": ("now", NONE, dns(""), {}, GONE),
    "no answer and a deleted pod": ("now", NONE, api(""), {"old": RIGHT}, GONE),
    "no answer at the pod's address": ("now", NONE, api("now"), {}, Choice("now")),
    "no answer and no source": ("now", NONE, None, {}, None),
    "another pod, whatever DNS says": ("now", OTHER, dns("now"), {}, GONE),
    "another pod, whatever the API says": ("now", OTHER, api("now"), {}, GONE),
    "another pod and no source": ("now", OTHER, None, {}, GONE),
    "a pod that is starting": ("", NONE, api("new"), {}, Choice("new")),
    "a pod that is starting, by DNS": ("now", NONE, dns("new"), {}, Choice("new")),
    "a pod that gets its former address": ("", NONE, api("old"), {}, Choice("old")),
    "DNS offers another pod": ("now", NONE, dns("new"), {"new": OTHER}, Choice("now")),
    "the API offers another pod": ("now", NONE, api("new"), {"new": OTHER}, GONE),
    "a cache offers a former address": ("now", NONE, dns("old"), {}, Choice("now")),
    "a cache offers a former address of a gone pod": ("", NONE, dns("old"), {}, GONE),
    "back while DNS denies it": ("", NONE, dns(""), {"old": RIGHT}, Choice("old", True)),
    "back while DNS is down": ("", NONE, None, {"old": RIGHT}, Choice("old", True)),
}


@pytest.mark.parametrize("case", CASES)
def test_the_address_is_chosen_from_the_reply_and_the_lookup(case: str) -> None:
    current, reply, hint, replies, expected = CASES[case]
    assert choose(current, reply, hint, ["old"], lambda address: replies.get(address, NONE)) == expected
