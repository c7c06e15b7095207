"""`from_mapping` gives the settings that a YAML file with the same content gives."""

from types import MappingProxyType

import pytest
import yaml

from kube_flask.synth.settings.load import UsageError, from_mapping, load


@pytest.mark.parametrize(
    "values",
    [
        {},
        {"preset": "gke", "postgres": {"nodes": 5}},
        {"namespace": "shop", "images": {"tag": "mine"}, "databases": {"shop": None}},
        {"postgres.resources.memory": "8Gi", "roles": {"report": {"in": ["pg_monitor"], "createdb": True}}},
    ],
)
def test_a_mapping_means_what_the_same_file_means(values, tmp_path):
    (tmp_path / "my.yaml").write_text(yaml.safe_dump(values))
    assert from_mapping(values) == load(file=tmp_path / "my.yaml")


def test_any_mapping_and_tuples_are_accepted():
    values = MappingProxyType({"databases": MappingProxyType({"shop": {"extensions": ("pg_trgm",)}})})
    assert from_mapping(values).databases["shop"].extensions == ("pg_trgm",)


def test_a_mistake_is_reported_as_in_a_file():
    with pytest.raises(UsageError, match=r"^settings: postgres\.node is not a setting; did you mean"):
        from_mapping({"postgres": {"node": 5}})
