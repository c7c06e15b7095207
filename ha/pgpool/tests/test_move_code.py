"""The tunnel of a move learns each custom parameter's name from the SQL, or knows that it cannot."""

import pytest

from ha.pgpool.move_code import MAX_WORDS, Code, callers_of, read_body, read_statement
from ha.pgpool.move_messages import bound_values

UNKNOWN = None


def names_in(code, values=()):
    bound = code.bound(values)
    return UNKNOWN if bound.calls else sorted(name.decode() for name in bound.names)


@pytest.mark.parametrize(
    ("statement", "names"),
    [
        ('SET /* who */ "App" . tenant = 1', ["app.tenant"]),
        ("SELECT pg_catalog.set_config('a.b'::text, f(1, ')'), false)", ["a.b"]),
        ("SELECT set_config('TimeZone', 'UTC', false)", []),
        ("SELECT set_config('request.' || key, ARRAY[1, 2]::text, TRUE) FROM claims", []),
        ("SELECT set_config(name, 'view, foreign-table', false) FROM pg_settings WHERE name = 'x'", []),
        ("INSERT INTO notes VALUES ('; set_config(a, b, false)') ON CONFLICT DO NOTHING", []),
        ("UPDATE notes SET żółw = 1", []),
        ("SELECT set_config(name, value, false) FROM mine", UNKNOWN),
        ("SELECT set_config('a.b' || 'c', '', false)", UNKNOWN),
        ("SELECT set_config('a.' || 'b', '', true AND false)", UNKNOWN),
        ("SELECT $$it's$$, \"set_config\" /**/ (lower('A.B'), '', false)", UNKNOWN),
        ("PREPARE mine AS SELECT set_config($1, '', false)", UNKNOWN),
        ("SET app.żółw = 1", UNKNOWN),
        ("DO $$BEGIN PERFORM set_config(name, '', false); END$$", UNKNOWN),
    ],
)
def test_a_statement(statement, names):
    assert names_in(read_statement(statement.encode())) == names


@pytest.mark.parametrize(
    ("body", "names"),
    [
        ("EXECUTE 'SELECT set_config(''a.b'', $1, false)'", ["a.b"]),
        ("EXECUTE 'SET a.b = ' || quote_literal(id)", ["a.b"]),
        ("EXECUTE format('SET ROLE %I', who); EXECUTE 'SET LOCAL ' || name", []),
        ("EXECUTE 'UPDATE ' || t || ' SET ' || c; EXECUTE format('UPDATE %I SET %I = 1', t, c)", []),
        ("DECLARE Query text := format('TRUNCATE %I', t); BEGIN EXECUTE query; END", []),
        ("EXECUTE format('INSERT INTO %I SELECT ($1).*', part) USING NEW;", []),
        ("EXECUTE E'INSERT INTO ' || part; EXECUTE $$INSERT INTO log VALUES (1)$$;", []),
        ("EXECUTE 'CREATE TRIGGER t AFTER INSERT ON t EXECUTE PROCEDURE ' || name;", []),
        ("RAISE 'cannot execute this';", []),
        ("SELECT format('INSERT INTO %I VALUES (1);', part) INTO query; EXECUTE query;", []),
        ("DECLARE query CONSTANT varchar(99) := 'TRUNCATE t'; BEGIN EXECUTE query; END", []),
        ("EXECUTE format('SELECT set_config(%L, %L, %L)', 'search_path', path, 'false');", []),
        ("EXECUTE format('SELECT set_config(%L, %L, false)', 'a.b', value);", ["a.b"]),
        ("EXECUTE format('SELECT set_config(%L, %L, false)', 'a.' || key, value);", UNKNOWN),
        ("SELECT 'x'; SELECT command INTO query FROM jobs; EXECUTE query;", UNKNOWN),
        ("start := 'SELECT 1'; query := start || ' LIMIT 1'; EXECUTE query;", []),
        ("query := argument || ' LIMIT 1'; EXECUTE query;", UNKNOWN),
        ("EXECUTE $1;", UNKNOWN),
        ("EXECUTE job.command USING 1", UNKNOWN),
        ("-- set_config(name, value, false)", []),
        ("EXECUTE 'SET ' || name || ' = 1'", UNKNOWN),
        ("query := format($q$SET SESSION app.%s = 1$q$, key)", UNKNOWN),
        ("EXECUTE format('SELECT set_config(''app.%s'', %L, false)', key, value)", UNKNOWN),
        ("SELECT set_config($1, $2, false)", UNKNOWN),
    ],
)
def test_a_function(body, names):
    assert names_in(read_body(body.encode())) == names


@pytest.mark.parametrize(
    ("values", "names"),
    [
        ([b"A.b", None, b"f"], ["a.b"]),
        ([b"a.b", b"", b"\1"], []),
        ([b"a}'", b"", b"f"], UNKNOWN),
        ([], UNKNOWN),
    ],
)
def test_a_prepared_statement(values, names):
    fields = (b"\xff" * 4 if value is None else len(value).to_bytes(4) + value for value in values)
    bind = b"\0name\0\0\1\0\0\0\3" + b"".join(fields)
    assert bound_values(bind) == values
    assert names_in(read_statement(b"SELECT set_config($1, $2, $3)"), values) == names


def test_callers_are_followed_to_the_end():
    uses = [(b"Outer One", b"CALL middle()"), (b"middle", b"PUT(1); middle()"), (b"other", b"put_locally()")]
    found = callers_of([b"put"], uses)
    assert found == {b"put", b"middle", b"Outer One"}
    assert read_statement(b'CALL "Outer One"()').mentioned(found) == b"Outer One"
    assert read_statement(b"SELECT other('put')").mentioned(found) is None


def test_code_with_too_many_words_may_use_anything():
    code = Code()
    code.add(Code({b"w%d" % number for number in range(MAX_WORDS + 1)}))
    assert (code.mentioned([b"put"]), code.mentioned([])) == (b"put", None)
