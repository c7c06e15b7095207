"""One run reports every error of the settings, and none that only follows from another."""

import re

import pytest
import yaml

from kube_flask.synth.settings.all_errors import MAX_ERRORS
from kube_flask.synth.settings.load import UsageError, from_mapping, load


def refused(text):
    """Return the settings that the error names."""
    with pytest.raises(UsageError) as raised:
        from_mapping(yaml.safe_load(text), lambda line: None)
    return sorted(re.findall(r"^ *settings: (\S+)", str(raised.value), re.MULTILINE))


def test_unknown_names_invalid_values_and_conflicts_are_reported_together():
    text = """
    storge: {size: 10Gi}
    postgres: {nodes: 2, parameters: {fsync: off, work_mem: lots}, resources: {memory: 1GB}}
    pgpool: {replicass: 3, resources: {memory: 2GB}}
    databases: {shop: {extensions: [postgis]}}
    roles: {report: {databases: [blog]}}
    """
    assert refused(text) == [
        *("databases.shop.extensions", "pgpool.replicass", "pgpool.resources.memory", "postgres.nodes"),
        *("postgres.parameters.fsync", "postgres.parameters.work_mem", "postgres.resources.memory"),
        *("roles.report.databases", "storge"),
    ]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("backup: {kind: aws, bucket: shop, region: eu-west-1}", "backup.kind"),
        ("backup: {kind: gcs, buckett: shop}", "backup.buckett"),
        ("postgres: {nodes: one}\npgpool: {replicas: 1}", "postgres.nodes"),
        ("databases: {shop: {locale: x}}\nroles: {report: {databases: [shop]}}", "databases.shop.locale"),
        ("databases: {shop: 5}\nroles: {report: {databases: [shop]}}", "databases.shop"),
        ("databases: {shop: {owner: [app]}}\nroles: {report: {in: [app]}}", "databases.shop.owner"),
        ("database: {shop: {}}\nroles: {report: {databases: [shop]}}", "database"),
        ("pgpool: {service_type: lb, source_ranges: [10.0.0.0/8]}", "pgpool.service_type"),
        (
            "postgres: {resources: {memory_limit: 20GB}, shared_buffers_mb: 8000}",
            "postgres.resources.memory_limit",
        ),
        ("postgres: {parameters: {max_connections: 5000}}", "postgres.resources.memory_limit"),
        ("storage: {size: 99GB}\npostgres: {parameters: {max_wal_size: 20GB}}", "storage.size"),
        ("network: {policies: yes, clients: [web]}", "network.policies"),
    ],
)
def test_an_error_that_follows_from_another_is_not_reported(text, cause):
    assert refused(text) == [cause]


def test_each_error_names_its_source(tmp_path):
    (tmp_path / "my.yaml").write_text("zones: some")
    with pytest.raises(
        UsageError, match=r"^3 errors.*\n  --set: nmae .*\n  .*my.yaml: zones .*\n  --set: postgres"
    ):
        load(file=tmp_path / "my.yaml", sets=["nmae=shop", "postgres.nodes=2"])


@pytest.mark.parametrize("prefix", ["", "postgres.parameters."])
def test_a_wholly_wrong_file_is_refused_after_some_errors(prefix):
    assert len(refused(yaml.safe_dump({f"{prefix}x{number}": 1 for number in range(50)}))) == MAX_ERRORS
