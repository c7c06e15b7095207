"""Data of another major version is distinguished from missing and damaged data."""

import pytest

from ha.postgres.version import why_unsupported


@pytest.mark.parametrize("major", [16, 18])
def test_another_major_version_is_named(tmp_path, major):
    (tmp_path / "PG_VERSION").write_text(f"{major}\n")
    assert f"from PostgreSQL {major}, but this image has only PostgreSQL 17" in why_unsupported(tmp_path)


@pytest.mark.parametrize("content", [b"17\n", None, b"", b"1", b"\0\0\0", b"\xff\xfe\n"])
def test_our_own_missing_or_damaged_data_does_not_make_the_agent_wait(tmp_path, content):
    if content is not None:
        (tmp_path / "PG_VERSION").write_bytes(content)
    assert why_unsupported(tmp_path) is None
