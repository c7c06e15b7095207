"""Many databases either fit into Kubernetes' objects or are refused with the number that fits."""

import json
import re

import pytest

from kube_flask.synth.object_size import check_sizes
from kube_flask.synth.settings.load import UsageError, from_mapping


def databases(count, **each):
    return {"databases": {f"tenant_{number}": each for number in range(count)}}


@pytest.mark.full
def test_the_number_in_the_error_is_the_most_that_fit():
    from kube_flask.synth.constructs import agent_config

    names = [f"{number:d>30}" for number in range(100)]

    def with_roles(count):
        roles = {f"r{number}": {"databases": names} for number in range(count)}
        return from_mapping({"databases": {name: {"owner": "all"} for name in names}, "roles": roles})

    with pytest.raises(UsageError, match="roles has 300 entries") as refused:
        with_roles(300)
    most = int(re.search(r"at most (\d+) fit", str(refused.value))[1])
    size = sum(map(len, agent_config.data(with_roles(most)).values()))
    assert 2**20 - 8192 < size <= 2**20


@pytest.mark.full
def test_the_number_of_owners_that_fit_does_not_depend_on_their_names():
    names = [f"{number:d>58}" for number in range(1001)]
    assert len(from_mapping({"databases": dict.fromkeys(names[:1000])}).logins) == 1000
    with pytest.raises(UsageError, match="1,001 roles and owners, but the limit is 1,000"):
        from_mapping({"databases": dict.fromkeys(names)})


def test_a_thousand_databases_with_one_owner_fit():
    assert len(from_mapping(databases(1000, owner="tenants")).databases) == 1000


def config_map(folder, text):
    file = folder / "any.k8s.yaml"
    file.write_text(json.dumps({"kind": "ConfigMap", "metadata": {"name": "ha"}, "data": {"a": text}}))
    return file


@pytest.mark.parametrize(
    ("character", "count", "warns"), [("x", 260_000, False), ("x", 262_100, True), ("&", 44_000, True)]
)
def test_an_object_that_client_side_apply_cannot_store_gives_a_warning(character, count, warns, tmp_path):
    lines = []
    check_sizes([config_map(tmp_path, character * count)], lines.append)
    warning = "ConfigMap/ha: too large for a plain `kubectl apply` (256 KiB); add --server-side"
    assert lines == ([warning] if warns else [])


def test_a_config_map_above_the_limit_is_refused(tmp_path):
    with pytest.raises(UsageError, match="ConfigMap/ha would hold 1,048,577 bytes"):
        check_sizes([config_map(tmp_path, "x" * (2**20 + 1))], print)
