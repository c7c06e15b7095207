"""The relations that the declared access leaves out, for each way in which one shows another's rows."""

import pytest

from ha.databases.access_rules import Private, Target, privileges, withheld

SECURED = {"has_row_security": True}
BINDING = SECURED | {"binds_every_role": True}
CHILD, VIEW, COPY = {"parents": [1]}, {"kind": "v", "sources": [1]}, {"kind": "m", "sources": [1]}
INVOKERS, OF_SECOND = VIEW | {"is_invokers": True}, {"sources": [2]}
PRIVATE, UNREADABLE = {"relation": "private"}, {"limit": []}
CASES = {
    "plain": ([{}, CHILD, VIEW, COPY], []),
    "partitions": ([SECURED, CHILD, {"parents": [2]}, CHILD | SECURED], [2, 3]),
    "parent, but not sibling": ([{}, CHILD | SECURED, CHILD], [1]),
    "second parent": ([SECURED, {}, {"parents": [1, 2]}], [2, 3]),
    "nested views": ([SECURED, VIEW, VIEW | OF_SECOND], [2, 3]),
    "view of a partition": ([BINDING, CHILD, VIEW | OF_SECOND], [2, 3]),
    "invoker's view": ([SECURED, INVOKERS, VIEW | OF_SECOND, COPY | OF_SECOND], [4]),
    "forced policy": ([BINDING, VIEW, VIEW | {"owner_bypasses_policies": True}, COPY], [3, 4]),
    "private": ([PRIVATE, CHILD, VIEW, CHILD | {"kind": "S"}, {}], [1, 2, 3, 4]),
    "copy of a private table": ([PRIVATE, INVOKERS, COPY | OF_SECOND], [1, 3]),
    "member's view": ([UNREADABLE, VIEW, VIEW | {"database_owner_reads": False}], [1, 3]),
    "cycle": ([VIEW | OF_SECOND | PRIVATE, VIEW], [1, 2]),
}


@pytest.mark.parametrize("case", CASES)
def test_what_is_left_out(case):
    facts, expected = CASES[case]
    plain = {"limit": ["SELECT"], "kind": "r", "schema": "s"}
    relations = [Target("TABLE", "", oid=oid, **(plain | one)) for oid, one in enumerate(facts, 1)]
    hidden = withheld(relations, Private(tables=["s.private"]))
    assert [one.oid for one in relations if not privileges(one, "write", hidden)] == expected
