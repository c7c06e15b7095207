"""On a real PostgreSQL: `createdb`, `createrole` and group roles, and what they must not give access to."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import psycopg2
import pytest

from ha.base.settings import Secrets
from ha.databases import pending_statements
from ha.databases.declared import Database, Declared, Role
from ha.databases.object_grants import Incomplete, ObjectGrants, Wanted
from ha.databases.pgbouncer_auth_query import keep_lookup_roles
from ha.databases.reserved_names import free_reserved_names
from ha.databases.tests.test_create_and_alter import World
from ha.databases.twin_roles import keep_twins
from ha.tests.image_postgres import image_postgres

pytestmark = [pytest.mark.full, pytest.mark.privileges]

TEAM = Role("db-team", databases=("team",), attributes=("CREATEDB", "CREATEROLE"))
HR = Role("db-hr", databases=("hr",))
DENIED = "permission denied"
CLEAN = """
SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE oid >= 16384
UNION ALL SELECT 'DELETE FROM pg_auth_members WHERE member >= 16384 OR roleid >= 16384'
UNION ALL SELECT 'DELETE FROM pg_shdepend WHERE classid = ''pg_auth_members''::regclass'
UNION ALL SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE oid >= 16384
"""


def declared(databases=(), **roles):
    return Declared({name: Database(name) for name in ("team", *databases)}, {"team": TEAM} | roles, {})


class Teams(World):
    """The role `team` has both attributes. Every role's password is its name."""

    def run(self, *statements, user="team", dbname="postgres"):
        """Run statements as an ordinary role, and return the first error or ""."""
        with closing(self.postgres.log_in(user, user, dbname)) as session, session.cursor() as cursor:
            session.autocommit = True
            try:
                for statement in statements:
                    cursor.execute(statement)
            except psycopg2.Error as error:
                return str(error)
        return ""

    def create_orphan(self, name):
        """Create a role that the catalog no longer links to `team`."""
        assert self.run("CREATE ROLE go LOGIN CREATEROLE CREATEDB PASSWORD 'go'") == ""
        assert self.run(f"CREATE ROLE \"{name}\" LOGIN CREATEROLE PASSWORD '{name}'", user="go") == ""
        assert self.run("DROP ROLE go") == ""

    def holders(self, column):
        return {
            name for (name,) in self.query(f"SELECT rolname FROM pg_roles WHERE {column} AND NOT rolsuper")
        }

    @property
    def warnings(self):
        return " ".join(self.databases.problems)


@pytest.fixture(scope="module")
def postgres():
    with image_postgres() as found:
        yield found


@pytest.fixture
def world(postgres, monkeypatch):
    monkeypatch.setattr(pending_statements, "IMPORT", "SELECT")
    world = Teams(postgres)
    world.query("CREATE DATABASE repmgr")
    world.query("CREATE ROLE monitor LOGIN PASSWORD 'monitor'")
    world.say(**{name: name for name in ("team", "hr", "report", "readers")})
    world.follow(declared())
    yield world
    world.databases.close()
    for (statement,) in world.query(CLEAN):
        world.query(statement)


def test_the_attributes_work_and_give_no_way_to_other_roles_or_databases(world):
    world.follow(declared(["hr"], hr=HR))
    assert world.run("CREATE DATABASE mine", "CREATE ROLE kid LOGIN PASSWORD 'kid'") == ""
    for statement in (
        *(f"GRANT {role} TO kid" for role in ("hr", "monitor", "postgres", "team", "pg_read_all_data")),
        *(f"ALTER ROLE {role} PASSWORD 'x'" for role in ("hr", "monitor", "postgres")),
        *(f"CREATE ROLE more {option}" for option in ("SUPERUSER", "REPLICATION", "BYPASSRLS")),
        "CREATE DATABASE theirs TEMPLATE hr",
        "ALTER ROLE kid SET kube_flask.adopt = 'kid'",
    ):
        assert DENIED in world.run(statement), statement
    assert world.lets_in("hr", "hr", "mine") == "yes"
    world.follow()
    for user, database in (("kid", "hr"), ("kid", "team"), ("team", "hr"), ("hr", "mine")):
        assert DENIED in world.lets_in(user, user, database), (user, database)
    assert world.run("GRANT CONNECT ON DATABASE mine TO PUBLIC") == ""
    world.query("CREATE DATABASE of_postgres")
    world.follow()
    assert [world.lets_in("kid", "kid", one) for one in ("mine", "of_postgres")] == ["yes", "yes"]
    assert world.warnings == ""


@pytest.mark.parametrize("is_orphan", [False, True])
def test_a_role_that_was_created_first_gets_nothing_until_a_superuser_approves(world, is_orphan):
    if is_orphan:
        world.create_orphan("hr")
    else:
        world.run("CREATE ROLE hr LOGIN PASSWORD 'hr'")
    world.say(hr="from the Secret")
    hr = replace(HR, member_of=("pg_monitor",), access={"team": "read"})
    world.follow(declared(["hr"], hr=hr, report=Role("db-report", member_of=("hr",))))
    assert world.query("SELECT 1 FROM pg_database WHERE datname = 'hr'") == []
    assert (
        world.query("SELECT 1 FROM pg_auth_members WHERE member IN ('hr'::regrole, 'report'::regrole)") == []
    )
    assert world.lets_in("hr", "from the Secret", "postgres") != "yes"
    world.query(world.warnings.partition("run as postgres: ")[2])
    world.follow()
    assert (world.lets_in("hr", "from the Secret", "hr"), world.warnings) == ("yes", "")


def test_a_dump_that_alters_a_declared_role_does_not_make_it_foreign(world):
    world.query("ALTER ROLE team NOCREATEDB PASSWORD 'dumped'")
    world.databases.take_back({"team"})
    world.follow()
    assert (world.run("CREATE DATABASE mine"), world.warnings) == ("", "")


def test_a_database_that_was_created_first_is_adopted_only_for_its_own_owner(world):
    world.run("CREATE DATABASE hr", "CREATE DATABASE mine")
    wanted = declared(["hr"], hr=HR)
    world.follow(replace(wanted, databases={**wanted.databases, "mine": Database("team", ("pg_trgm",))}))
    assert world.query("SELECT 1 FROM pg_extension WHERE extname = 'pg_trgm'", "mine") == [(1,)]
    assert world.query("SELECT datdba::regrole::text FROM pg_database WHERE datname = 'hr'") == [("team",)]
    assert world.databases.adopted().databases.keys() == {"team", "mine"}
    assert "authentication failed" in world.lets_in("hr", "hr", "hr")
    world.query(world.warnings.partition("run as postgres: ")[2])
    world.follow()
    assert (world.lets_in("hr", "hr", "hr"), world.warnings) == ("yes", "")
    assert DENIED in world.lets_in("team", "team", "hr")


def test_a_dropped_database_is_not_recognized_by_its_oid(world):
    world.follow(declared(["hr"], hr=HR))
    [(oid,)] = world.query("SELECT oid FROM pg_database WHERE datname = 'hr'")
    assert world.run("DROP DATABASE hr", user="hr") == world.run(f"CREATE DATABASE hr OID {oid}") == ""
    world.follow()
    assert "database hr: it belongs to team" in world.warnings


def test_without_the_settings_existing_roles_and_databases_are_adopted(world):
    world.query("DELETE FROM kube_flask.applied WHERE kind = 'attribute'", "repmgr")
    world.run("CREATE ROLE hr", "CREATE DATABASE hr")
    world.follow(declared(["hr"], team=replace(TEAM, attributes=()), hr=HR))
    assert (world.lets_in("hr", "hr", "hr"), world.warnings) == ("yes", "")
    assert world.holders("rolcreaterole") == {"team"}


def test_the_attributes_are_taken_from_created_roles_too_and_their_names_stay_foreign(world):
    world.create_orphan("orphan")
    world.run("CREATE ROLE kid LOGIN CREATEROLE CREATEDB PASSWORD 'kid'")
    assert world.run("CREATE ROLE hr CREATEROLE CREATEDB", user="kid") == ""
    plain = replace(TEAM, attributes=())
    world.follow(declared(team=plain))
    assert (world.holders("rolcreatedb"), world.holders("rolcreaterole")) == (set(), {"orphan"})
    assert world.warnings.startswith("role orphan: it has CREATEROLE")
    world.query("DROP ROLE orphan")
    world.follow(declared(["hr"], team=plain, hr=HR))
    assert world.warnings.startswith("role hr: it exists already")


def test_a_group_has_no_login_and_gives_its_access_to_members(world):
    group = Role(databases=("team",), access={"team": "read"}, login=False)
    roles = {"readers": group, "report": Role("db-report", member_of=("readers",))}
    world.run("CREATE TABLE t ()", dbname="team")
    world.follow(declared(**roles))
    assert world.run("TABLE t", user="report", dbname="team") == ""
    assert DENIED in world.run("DELETE FROM t", user="report", dbname="team")
    for login in (False, True, False, True):
        world.follow(
            declared(**roles | {"readers": replace(group, login=login, secret="db-readers" * login)})
        )
        assert ("readers" in world.holders("rolcanlogin")) == login
        assert (world.lets_in("readers", "readers", "team") == "yes") == login


def test_reserved_names_are_freed_and_the_platforms_own_roles_stay(world):
    taken = {"kube_flask.read.team", "kube_flask.write.team", "repmgr.twin", "kube_flask.lookup.twin"}
    world.run('CREATE ROLE "kube_flask.read.team"', 'CREATE ROLE "repmgr.twin"', 'CREATE ROLE "żółw.twin"')
    world.create_orphan("kube_flask.write.team")
    world.create_orphan("kube_flask.lookup.twin")
    with closing(world.postgres.connect("repmgr")) as session:
        free_reserved_names(session)
        assert world.holders("true") & {*taken, "żółw.twin"} == {"żółw.twin"}
        world.follow(declared(report=Role("db-report", access={"team": "read"})))
        world.query('GRANT "kube_flask.read.team" TO team WITH ADMIN OPTION')
        secrets = Secrets()
        secrets.in_rotation = lambda key: "x" * (key == "monitor_twin_password")
        keep_twins(session, secrets, {"monitor": None}, lambda *_: iter(()))
        keep_lookup_roles(session, {"monitor": "a", "monitor.twin": "b"}, lambda *_: iter(()))
        before = world.holders("true")
        free_reserved_names(session)
    assert (
        world.holders("true") == before >= {"kube_flask.read.team", "monitor.twin", "kube_flask.lookup.twin"}
    )


def test_a_name_that_is_taken_between_two_checks_gets_no_privilege(world):
    world.run('CREATE ROLE "kube_flask.lookup.twin"')
    with closing(world.postgres.connect("team")) as session:
        keep_lookup_roles(session, {"monitor": "a", "monitor.twin": "b"}, lambda *_: iter(()))
        assert DENIED in world.run('GRANT "kube_flask.lookup.twin" TO team')
        with pytest.raises(Incomplete, match="controls the role"):
            ObjectGrants().apply(session, Wanted(["read"], "team"))


def test_names_in_another_encoding_do_not_stop_the_agent(world):
    world.run("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C' LOCALE_PROVIDER libc")
    assert world.run('CREATE ROLE "é"', 'CREATE DATABASE "é" TEMPLATE template0', dbname="latin") == ""
    assert world.run('CREATE DATABASE "é€😀"') == ""
    with closing(world.postgres.connect("repmgr")) as session:
        free_reserved_names(session)
    world.follow(declared(["hr"], hr=HR))
    assert [world.lets_in("hr", "hr", "hr"), world.lets_in("team", "team", "é€😀")] == ["yes", "yes"]
