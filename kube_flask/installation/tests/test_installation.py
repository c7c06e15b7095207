"""Selecting one installation by namespace and name."""

import pytest

from kube_flask.base.shell import StepFailed
from kube_flask.installation.installation import PART_OF, Installation, select


def item(namespace, name, part_of):
    return {"metadata": {"namespace": namespace, "name": name, "labels": {PART_OF: part_of}}}


PLAIN, SHOP = item("db", "postgres", "kube-flask"), item("db", "shop-postgres", "shop-kube-flask")
FOREIGN = item("db", "postgres", "wiki")


@pytest.mark.parametrize(
    ("items", "name", "expected"),
    [
        ([PLAIN], None, ("db", "")),
        ([SHOP, FOREIGN], None, ("db", "shop")),
        ([PLAIN, SHOP], "shop", ("db", "shop")),
        ([PLAIN, SHOP], "", ("db", "")),
        ([item("db", "shop-postgres-grow", "shop-kube-flask")], None, ("db", "shop")),
    ],
)
def test_the_only_match_is_selected(items, name, expected):
    assert select(items, "here", name) == expected


@pytest.mark.parametrize(
    ("items", "name", "message"),
    [
        ([FOREIGN], None, "kube-flask is not installed in here"),
        ([PLAIN, item("web", "postgres", "kube-flask")], None, "with --namespace; here has db, web"),
        ([PLAIN, SHOP], None, "with --name; here has '', shop"),
        ([SHOP], "shp", "with --name; here has shop"),
    ],
)
def test_otherwise_the_choices_are_listed(items, name, message):
    with pytest.raises(StepFailed, match=message):
        select(items, "here", name)


def test_a_named_installation_selects_only_its_own_pods():
    selector = Installation((), "db", "here", "shop").selector("postgres", "pgpool")
    assert selector == f"--selector={PART_OF}=shop-kube-flask,app.kubernetes.io/name in (postgres,pgpool)"
