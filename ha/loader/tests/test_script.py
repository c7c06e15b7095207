"""Splitting a script, and the treatment of its statements. kube_flask/commands/tests/test_load.py loads real dumps."""

import io

import pytest

from ha.loader.dump_rules import Treatment, treatment
from ha.loader.script import CHUNK, BadDump, Script


@pytest.mark.parametrize(
    "statement",
    [
        rb"SELECT 'a;''\', " + b'"b;""--"',
        b"SELECT E'\\';''\\';\n\\\\', date'\\'",
        b"SELECT $a$ $$;\n\\! ls $A$ $a$, a$b$c, $1",
        b"CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2)",
        b"CREATE OR REPLACE FUNCTION f(begin int) BEGIN ATOMIC SELECT CASE WHEN a THEN 1 END; SELECT the_end; END",
        b"CREATE FUNCTION f() RETURN CASE WHEN a THEN 1 END",
        b"BEGIN",
    ],
)
def test_a_statement_ends_at_its_own_semicolon(statement):
    parts = list(Script(io.BytesIO(b"/* a /* ; */\n' */ " + statement + b"; SELECT -- ;'\n2;\r\n")))
    assert [part.text for part in parts] == [statement, b"SELECT \n2"]
    assert parts[0].line == 2


def test_rows_end_only_at_a_line_with_the_marker():
    rows = b"x" * CHUNK + b"\\.\n\\\\.\n"
    script = Script(io.BytesIO(b"COPY t FROM stdin;\n" + rows + b"\\.\r\nSELECT 1;"))
    parts = iter(script)
    next(parts)
    assert b"".join(iter(script.copy_data().read, b"")) == rows
    assert [(part.text, part.line) for part in parts] == [(b"SELECT 1", 5)]


@pytest.mark.parametrize("text", [b"DELETE FROM t", b"SELECT 'a;", b"SELECT (1;", b"/* a", b"SELECT $$;"])
def test_an_unfinished_statement_is_refused(text):
    with pytest.raises(BadDump, match="cut off"):
        list(Script(io.BytesIO(text)))


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (b'ALTER FUNCTION public."it\'s"(a text) OWNER TO "old ""owner"""', Treatment.SKIP),
        (b"ALTER TABLE t ALTER a SET DEFAULT ' OWNER TO x'", Treatment.RUN),
        (b"ALTER TABLE t RENAME COLUMN owner TO boss", Treatment.RUN),
        (b"ALTER TABLE t RENAME owner TO boss", Treatment.RUN),
        (b"ALTER TABLE t ADD a int, OWNER TO boss", Treatment.RUN),
        (b'COPY "a FROM stdin" TO stdout', Treatment.RUN),
        (b"REVOKE ALL ON t FROM PUBLIC", Treatment.PRIVILEGE),
        (b"REVOKE ALL ON t FROM PUBLIC, absent", Treatment.RUN),
        (b"GRANT CONNECT ON DATABASE other TO PUBLIC", Treatment.LEAVE_OUT),
        (b"DROP FUNCTION f(int, text)", Treatment.IF_PRESENT),
        (b"DROP TABLE present, absent", Treatment.RUN),
        (b"ROLLBACK TO SAVEPOINT a", Treatment.RUN),
    ],
)
def test_only_the_intended_statements_are_treated_specially(statement, expected):
    assert treatment(statement) is expected
