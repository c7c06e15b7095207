"""Deployments with different values of `name` share a namespace without touching each other."""

from itertools import permutations

import pytest

from ha.base.names import named
from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from kube_flask.synth.settings import Settings
from synth.tests.platform import ha_json, synthesized

EVERYTHING = ["postgres.readers=1", "backup.kind=volume", "monitoring.exporter=true", "databases.shop="]
PART_OF = "app.kubernetes.io/part-of"


@pytest.fixture(scope="module")
def three():
    return [synthesized(*EVERYTHING, f"name={name}") for name in ("", "a", "postgres")]


def pod_selectors(value):
    """Yield the labels of every selector in the manifests that selects by one of kube-flask's components."""
    if isinstance(value, list):
        for one in value:
            yield from pod_selectors(one)
    elif isinstance(value, dict):
        for key, one in value.items():
            if key.lower().endswith("selector") and "app.kubernetes.io/name" in str(one):
                yield one.get("matchLabels", one)
            else:
                yield from pod_selectors(one)


def test_three_deployments_share_only_the_namespace(three):
    for one, other in permutations(three, 2):
        mine, theirs = (
            {(doc["kind"], doc["metadata"]["name"]) for doc in each.docs} for each in (one, other)
        )
        assert mine & theirs == {("Namespace", "kube-flask")}


def test_no_selector_catches_the_pods_of_another_deployment(three):
    for one, other in permutations(three, 2):
        selectors = list(pod_selectors(one.docs))
        assert len(selectors) > 20
        assert {selector.get(PART_OF) for selector in selectors} == {one.settings.part_of}
        assert {pod.labels[PART_OF] for pod in other.pods} == {other.settings.part_of}


def test_an_apply_changes_neither_the_labels_nor_the_protection_of_the_shared_namespace(three):
    unnamed, *others = (one.one("Namespace", "kube-flask")["metadata"] for one in three)
    annotations = {
        key: value for key, value in unnamed["annotations"].items() if key != "kube-flask/platform"
    }
    assert others == [unnamed | {"annotations": annotations}] * 2


def test_the_jobs_label_the_secrets_with_the_name(three):
    for component in ("create-secret", "certificates"):
        assert "--part-of=a-kube-flask" in three[1].pod(component).container["command"]


def test_cluster_scoped_names_tell_the_namespace_from_the_name():
    from kube_flask.synth.constructs.admission.policy import cluster_metadata

    places = [Settings(namespace="a-b"), Settings(namespace="a", name="b")]
    assert [cluster_metadata(one, "keeps-data").name for one in places] == [
        "a-b-keeps-data",
        "a.b-keeps-data",
    ]


@pytest.mark.parametrize("name", ["", "reader", "a-reader", "a-1", "postgres", "pgpool"])
def test_the_agents_derive_the_names_that_the_manifests_have(name):
    settings = Settings(name=name)
    agent = AgentSettings.parse(ha_json(settings), Secrets(), me=settings.named("postgres-1"))
    assert named(agent, "ha") == settings.named("ha")
    assert (agent.self_member.ordinal, agent.self_member.is_reader) == (1, False)
    reader = agent.possible[5]
    assert (reader.host, reader.is_reader) == (settings.host("postgres-reader-0.postgres-reader"), True)
