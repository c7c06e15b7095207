"""`make e2e` runs a few experiments, and no long test."""

import re

from cluster.tests.collecting import collected
from e2e.test_experiments import IN_CI


def test_default_e2e_run_has_only_the_ci_experiments():
    tests = "\n".join(collected())
    assert sorted(re.findall(r"test_experiments\.py::\w+\[(.+)\]", tests)) == sorted(IN_CI)
    assert "test_routing.py" in tests
    assert "test_cold_start.py" not in tests
