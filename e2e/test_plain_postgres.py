"""An instance supports what Debian's stock PostgreSQL does: TLS, locales, text search, dumps and large queries."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

DATABASE = "e2e_plain"
LOCALES = {
    "LOCALE 'en_US.UTF-8'": "aAbB",
    "ENCODING 'UTF8' LC_COLLATE 'en_US.UTF-8' LC_CTYPE 'en_US.UTF-8'": "aAbB",
    "TEMPLATE template0 LOCALE_PROVIDER libc LOCALE 'de_DE.UTF-8'": "aAbB",
    "TEMPLATE template0 LC_COLLATE 'en_US.utf8' LC_CTYPE 'en_US.utf8'": "aAbB",
    "TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US' LOCALE 'en_US.UTF-8'": "aAbB",
    "TEMPLATE template0 LOCALE_PROVIDER libc LOCALE 'C.UTF-8'": "ABab",
    "TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'": "ABab",
}
"""CREATE DATABASE options found in dumps of other servers, and the sort order that each must produce."""
SORTED = "SELECT string_agg(x, '' ORDER BY x) FROM unnest(ARRAY['b', 'A', 'a', 'B']) x"
PARALLEL = (
    "SET work_mem = '128MB'",
    "SET max_parallel_workers_per_gather = 2",
    "SET min_parallel_table_scan_size = 0",
    "SET parallel_setup_cost = 0",
    "SET parallel_tuple_cost = 0",
    "CREATE TABLE big AS SELECT i, md5(i::text) AS word FROM generate_series(1, 300000) i",
    "ANALYZE big",
    "SELECT count(*) FROM big a JOIN big b USING (word)",
)

pytestmark = pytest.mark.no_faults


@contextmanager
def created(kubectl: Kubectl, instance: str, how: str = "") -> Iterator[None]:
    """Create the test database with the options in `how`, and drop it on exit. Raises Refused."""
    psql(kubectl, instance, f"CREATE DATABASE {DATABASE} {how}")
    try:
        yield
    finally:
        psql(kubectl, instance, f"DROP DATABASE {DATABASE}")


@pytest.mark.parametrize(("how", "order"), LOCALES.items())
def test_a_database_has_the_locale_that_a_dump_names(
    target: KindTarget, kubectl: Kubectl, how: str, order: str
) -> None:
    instance = primary(target).name
    with created(kubectl, instance, how):
        assert psql(kubectl, instance, SORTED, database=DATABASE) == [order]


def test_text_search_stems_words_and_folds_case(target: KindTarget, kubectl: Kubectl) -> None:
    instance = primary(target).name
    # A cluster created by the first release keeps its old text search configuration until the parameter is reset.
    psql(kubectl, instance, "ALTER SYSTEM RESET default_text_search_config", "SELECT pg_reload_conf()")
    configured = partial(psql, kubectl, instance, "SHOW default_text_search_config")
    eventually(configured, lambda seen: seen == ["pg_catalog.english"], within=DEADLINES.command)
    with created(kubectl, instance):
        words = "SELECT to_tsvector('running'), to_tsvector('simple', '“ÄRGER”')"
        assert psql(kubectl, instance, words, database=DATABASE) == ["'run':1|'ärger':1"]


def test_pg_stat_statements_works_after_create_extension(target: KindTarget, kubectl: Kubectl) -> None:
    instance = primary(target).name
    with created(kubectl, instance):
        extension, seen = "CREATE EXTENSION pg_stat_statements", "SELECT count(*) > 0 FROM pg_stat_statements"
        assert psql(kubectl, instance, extension, seen, database=DATABASE) == ["t"]
        with_password = "BEGIN", "CREATE ROLE tracked PASSWORD 'in clear text'", "ROLLBACK"
        leaked = "SELECT count(*) FROM pg_stat_statements WHERE query LIKE '%in clear text%'"
        assert psql(kubectl, instance, *with_password, leaked, database=DATABASE) == ["0"]


def test_a_large_parallel_join_has_the_memory_it_needs(target: KindTarget, kubectl: Kubectl) -> None:
    instance = primary(target).name
    with created(kubectl, instance):
        assert psql(kubectl, instance, *PARALLEL, database=DATABASE) == ["300000"]


def test_a_legacy_time_zone_name_is_accepted(target: KindTarget, kubectl: Kubectl) -> None:
    instance = primary(target).name
    assert psql(kubectl, instance, "SET timezone = 'Asia/Calcutta'", "SHOW timezone") == ["Asia/Calcutta"]
    with pytest.raises(Refused, match="invalid value for parameter"):
        psql(kubectl, instance, "SET timezone = 'Nowhere'")
