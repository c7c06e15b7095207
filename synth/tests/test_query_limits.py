"""The limits on queries' temporary files and memory, as the agents read them."""

from __future__ import annotations

import pytest

from ha.postgres.config.derived_parameters import QueryLimits
from kube_flask.synth.settings.derived_parameters import query_limits
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.warnings.parameters import parameter_warnings

USUAL = {"temp_file_limit": "3072MB"}


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("postgres.derive_parameters=never", QueryLimits(USUAL, True, None, 3072)),
        ("storage.size=64Ti", QueryLimits({"temp_file_limit": "2097151MB"}, True, None, 3072)),
        ("postgres.parameters.temp_file_limit=-1", QueryLimits(USUAL, False, None, 3072)),
        ("postgres.lock_tables_for_standbys=true", QueryLimits(USUAL, True, None, 3072, locks_tables=True)),
        (
            "postgres.synchronous_subscriptions=false",
            QueryLimits(USUAL, True, None, 3072, synchronous_subscriptions=False),
        ),
        ("postgres.query_memory_mb=0", QueryLimits(USUAL, True, 0, 3072)),
        ("postgres.resources.memory_limit=8Gi", QueryLimits(USUAL, True, None, 8192)),
    ],
)
def test_the_limits_follow_the_settings(setting: str, expected: QueryLimits) -> None:
    assert QueryLimits.parse(query_limits(load(sets=[setting]))["postgres"]) == expected


def test_a_limit_too_low_for_vacuum_is_refused() -> None:
    with pytest.raises(UsageError, match="at least 128, or 0"):
        load(sets=["postgres.query_memory_mb=64"])


def test_a_parameter_above_the_limit_of_a_process_gets_a_warning() -> None:
    large = "postgres.parameters.maintenance_work_mem=2GB"
    [warning] = parameter_warnings(load(sets=[large]))
    assert "raise postgres.query_memory_mb" in warning
    assert parameter_warnings(load(sets=[large, "postgres.query_memory_mb=2300"])) == []
