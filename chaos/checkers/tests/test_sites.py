import pytest

from kube_flask.chaos.checkers.sites import acknowledged_by_former_site
from kube_flask.chaos.events import Operation

SWITCHES = [(0.0, "east"), (10.0, "west"), (30.0, "east")]


def write(site, sent, completed, outcome="ok"):
    return Operation("direct", f"{site}-{sent}", sent, sent, completed, outcome, server=site)


NORMAL = [
    write("east", 1, 2),
    write("east", 11, 12),
    write("west", 20, 21),
    write("west", 31, 32),
    write("east", 40, 41),
]


@pytest.mark.parametrize(
    ("more", "is_found"),
    [
        (write("east", 12, 22), False),
        (write("east", 22, 23, "unknown"), False),
        (write("east", 22, 23), True),
        (write("west", 42, 43), True),
        (write("west", 0.5, 0.6), True),
    ],
    ids=["a late answer", "no acknowledgement", "the former site", "after the return", "before any switch"],
)
def test_only_a_write_sent_after_the_successors_first_is_found(more, is_found):
    assert acknowledged_by_former_site([*NORMAL, more], SWITCHES) == [more] * is_found
