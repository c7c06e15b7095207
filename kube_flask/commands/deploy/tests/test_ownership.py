"""Which existing objects `deploy` may overwrite, and what a Namespace keeps."""

import pytest

from kube_flask.commands.deploy.objects import by_key
from kube_flask.commands.deploy.ownership import (
    LAST_APPLIED,
    MANAGED_BY,
    PART_OF,
    VERSION,
    foreign,
    with_foreign_metadata,
)

OURS = {PART_OF: "kube-flask", MANAGED_BY: "kube-flask", VERSION: "2"}


def made(kind, labels, annotations=None, manager="kubectl"):
    parts = {"labels": labels, "annotations": annotations or {}}
    fields = {f"f:{part}": {f"f:{key}": {} for key in values} for part, values in parts.items()}
    managed = [{"manager": manager, "fieldsV1": {"f:metadata": fields}}]
    return {"kind": kind, "metadata": {"name": "a", **parts, "managedFields": managed}}


@pytest.mark.parametrize(
    ("kind", "labels", "is_foreign"),
    [
        ("Service", {}, True),
        ("Service", OURS | {PART_OF: "shop-kube-flask"}, True),
        ("Service", OURS, False),
        pytest.param("Service", {PART_OF: "kube-flask"}, False, id="first release"),
        ("Namespace", {}, False),
    ],
)
def test_an_object_is_foreign_without_the_installations_label(kind, labels, is_foreign):
    assert bool(foreign([made(kind, OURS)], by_key([made(kind, labels)]))) is is_foreign


@pytest.mark.parametrize(
    ("manager", "annotations", "is_repeated"),
    [
        ("kubectl", {}, True),
        ("kubectl-client-side-apply", {LAST_APPLIED: "{}"}, True),
        ("kubectl-create", {LAST_APPLIED: "{}"}, True),
        ("kubectl-label", {}, False),
        ("helm", {}, False),
    ],
)
def test_a_namespace_repeats_only_what_the_apply_would_remove(manager, annotations, is_repeated):
    live = made(
        "Namespace", {"team": "a"}, {"owner": "b", "kube-flask/platform": "c", **annotations}, manager
    )
    found = with_foreign_metadata(made("Namespace", OURS), live)["metadata"]
    expected = (OURS | {"team": "a"}, {"owner": "b"}) if is_repeated else (OURS, {})
    assert (found["labels"], found["annotations"]) == expected


@pytest.mark.parametrize(
    ("present", "kept"),
    [
        (OURS | {VERSION: "1", "patched": "old"}, {}),
        (OURS | {VERSION: "1", PART_OF: "shop"}, {PART_OF: "shop"}),
        ({MANAGED_BY: "Helm", VERSION: "9"}, {MANAGED_BY: "Helm", VERSION: "9"}),
    ],
)
def test_a_namespace_keeps_the_recommended_labels_of_its_owner(present, kept):
    wanted = OURS | {"patched": "new"}
    found = with_foreign_metadata(made("Namespace", wanted), made("Namespace", present))
    assert found["metadata"]["labels"] == wanted | kept


def test_other_kinds_lose_what_the_manifests_lost():
    wanted = made("Service", OURS)
    assert with_foreign_metadata(wanted, made("Service", OURS | {"old": "a"})) == wanted
