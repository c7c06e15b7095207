"""How many processes a backup or a check gets."""

import pytest

from ha.postgres.limits.parallel_jobs import cpu_limit, jobs_for


@pytest.mark.parametrize(
    ("cores", "memory_gb", "jobs"), [(0.25, 16, 1), (2.5, 16, 2), (64, 0.5, 1), (64, 3, 3), (64, 256, 4)]
)
def test_the_scarcer_of_cores_and_memory_decides(cores, memory_gb, jobs):
    assert jobs_for(cores, int(memory_gb * 2**30)) == jobs


@pytest.mark.parametrize(
    ("files", "cores"),
    [
        ({"cpu.max": "150000 100000\n"}, 1.5),
        ({"cpu.max": "max 100000\n"}, None),
        ({"cpu/cpu.cfs_quota_us": "200000\n", "cpu/cpu.cfs_period_us": "100000\n"}, 2),
        ({"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, None),
        ({}, None),
    ],
)
def test_the_cpu_limit_of_both_cgroup_versions(tmp_path, files, cores):
    (tmp_path / "cpu").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert cpu_limit(tmp_path) == cores
