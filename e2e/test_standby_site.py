"""Follows docs/how-to/standby-site.md with two installations. The tests share them, and run in this order."""

import queue
import re
import subprocess
import threading
import time
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from e2e.support.kubectl import since_now
from e2e.support.sites import EARLIER, INSTANCES, Site, SiteWriters, two_sites
from e2e.support.upgraded_deployment import DATABASE
from e2e.support.waiting import eventually
from e2e.support.writers import TABLE
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.site, pytest.mark.only_on("kind")]

SWITCH_S, TAKEOVER_S, IDLE_S = 30, 60, 63
MIN_SWITCHES = 10
STEPS = (
    "the primary has shut down",
    "a majority of the instances has retired",
    "the last WAL is archived",
    "the marker names the site",
    "this is a standby site now",
    "the copy is sealed",
    "the copy is promoted",
    "this site is active in term",
    "the copy becomes the primary",
    "the copy becomes a standby",
)
SWITCH_WAL = "SELECT pg_switch_wal()"
GROW = """CREATE TABLE {0} WITH (fillfactor = 10) AS SELECT g, repeat('x', 700) FROM generate_series(1, {1} * 128) g"""
"""Creates a table of that many MB. Each page has one row, so that it takes little WAL."""


@pytest.fixture(autouse=True)
def _leaves_it_healthy(sites):
    """Replace the fixture of the same name in conftest.py: these tests leave the default installation alone."""
    yield
    sites.repository.allow_all()


@pytest.fixture(scope="module")
def sites(settings, kubectl, target, tmp_path_factory):
    with two_sites(settings, kubectl, tmp_path_factory.mktemp("sites"), target.access.entry.host) as both:
        yield both


def switch(sites, writers, to):
    writers.switches.append((time.monotonic(), to.name))
    assert sites.run("switch", f"--to={to.name}").returncode == 0
    writers.await_writes()
    print(f"write downtime: {writers.downtime_s()} s")
    return writers.downtime_s()


def test_an_idle_standby_makes_at_most_one_request_a_second(sites, measured):
    """This runs first, because each `switch` command makes the standby poll faster for two minutes."""
    sites.await_copy()
    _, standby = sites.roles()
    addresses = standby.addresses()
    # Autovacuum still writes in a new cluster, so keep the archive from growing.
    sites.repository.allow_only(addresses)
    cut_at = time.monotonic()
    eventually(standby.state, lambda state: state["lag_s"] < time.monotonic() - cut_at - 2, within=IDLE_S)
    before, began = sites.repository.requests(addresses), time.monotonic()
    time.sleep(IDLE_S)
    rate = (sites.repository.requests(addresses) - before) / (time.monotonic() - began)
    measured("requests a second", round(rate, 2))
    assert 0 < rate <= 1


def test_only_the_active_site_rotates_its_passwords(sites):
    active, standby = sites.roles()
    refused, done = standby.deployment.rotate(), active.deployment.rotate()
    assert (refused.returncode, done.returncode) == (1, 0), (refused, done)
    assert "a standby site cannot change roles" in refused.stdout + refused.stderr
    sites.await_copy()


def test_a_switch_is_refused_until_the_passwords_are_copied(sites):
    sites.await_copy()
    for command in (["status"], ["switch", "--to=west"]):
        done = sites.run(*command)
        assert done.returncode == 1
        assert f"west has other passwords for {DATABASE}" in done.stdout
    assert sites.run("copy-passwords", "--to=east").returncode == 1
    assert sites.run("copy-passwords", "--to=west").returncode == 0
    done = sites.run("status")
    assert done.returncode == 0
    assert "a takeover at west would lose what was committed after 2" in done.stdout
    assert sites.west.deployment.status().returncode == 0
    assert sites.run("take-over", "--at=west", typed="no\n").returncode == 1
    assert sites.roles()[0] is sites.east


@pytest.fixture(scope="module")
def same_passwords(sites):
    """Copy the passwords, because a resumed `make prove` leaves out the test above."""
    sites.await_copy()
    assert sites.run("copy-passwords", "--to=west").returncode == 0


@pytest.mark.usefixtures("same_passwords")
def test_switches_there_and_back_lose_nothing_and_copy_nothing(sites, measured, pytestconfig):
    sites.roles()[0].on_primary("DROP TABLE IF EXISTS small", GROW.format("small", 100))
    before = sites.east.identities(), sites.west.identities()
    with SiteWriters(sites) as writers:
        switches = max(MIN_SWITCHES, 2 * pytestconfig.getoption("runs"))
        downtimes = [switch(sites, writers, sites.roles()[1]) for _ in range(switches)]
    measured("write downtime", downtimes)
    assert writers.findings(sites.roles()[0]) == writers.overlaps() == []
    assert (sites.east.identities(), sites.west.identities()) == before
    assert max(downtimes) < SWITCH_S


@pytest.mark.usefixtures("same_passwords")
def test_a_takeover_keeps_all_up_to_the_printed_time_and_the_rest_is_recoverable(sites, measured):
    lost, standby = sites.roles()
    lineage, offset = lost.wait_for_backup(), time.time() - time.monotonic()
    with SiteWriters(sites) as writers:
        await_replay(sites)
        sites.repository.allow_only(standby.addresses())
        writers.await_writes()
        # The replacements of these pods have new addresses, so they are cut off from the repository too.
        lost.crash(INSTANCES)
        writers.switches.append((time.monotonic(), standby.name))
        done = sites.run("take-over", f"--at={standby.name}", typed=f"{standby.name}\n")
        measured("takeover", took_s := round(time.monotonic() - writers.switches[-1][0], 1))
        assert done.returncode == 0
        # Without the repository, the returning site cannot know that it was replaced, and must not start.
        eventually(
            lambda: lost.ha("status").stdout,
            lambda text: text.count("waiting for the backup repository") == 3,
            within=DEADLINES.healthy,
        )
        sites.repository.allow_all()
        lost.await_phase("standby")
        writers.await_writes()
    assert writers.findings(standby, until=last_commit(done).timestamp() - offset) == writers.overlaps() == []
    assert writers.findings(standby), "the takeover has lost nothing, so the recovery is not tested"
    where = f"--namespace={standby.deployment.namespace}", f"--lineage={lineage}", "--at=latest"
    restore = sites.command(f"--table={DATABASE}.{TABLE}", "--as=lost", *where)
    subprocess.run(
        [word if word != "site" else "restore" for word in restore], cwd=sites.settings.root, check=True
    )
    standby.on_primary(
        f"INSERT INTO {TABLE} (TABLE lost.{TABLE} EXCEPT TABLE {TABLE})", "DROP SCHEMA lost CASCADE"
    )
    assert writers.findings(standby) == []
    sites.await_copy()
    assert took_s < TAKEOVER_S


def await_replay(sites):
    """Wait until the standby site has every commit up to now, such as the one that created the writers' table."""
    now = datetime.now(UTC)
    eventually(lambda: last_commit(sites.run("status")), lambda at: at > now, within=DEADLINES.healthy)


def last_commit(done):
    return datetime.fromisoformat(re.search(r"(?:after|up to) ([-\d]+ [:\d]+) UTC", done.stdout)[1]).replace(
        tzinfo=UTC
    )


@pytest.mark.usefixtures("same_passwords")
def test_a_running_site_retires_when_it_can_read_the_repository_again(sites, measured):
    former, standby = sites.roles()
    with SiteWriters(sites) as writers:
        await_replay(sites)
        sites.repository.allow_only(standby.addresses())
        writers.switches.append((time.monotonic(), standby.name))
        assert sites.run("take-over", f"--at={standby.name}", "--yes").returncode == 0
        writers.await_writes()
        # As the manual says, a site that is cut off from the repository keeps accepting writes.
        eventually(writers.overlaps, bool, within=DEADLINES.service)
        sites.repository.allow_all()
        allowed = time.monotonic()
        former.await_phase("standby")
    measured("retired after", round(max(op.completed for op in writers.overlaps()) - allowed, 1))
    sites.await_copy()


@pytest.mark.usefixtures("same_passwords")
def test_a_rehearsed_restore_is_left_out_of_the_sites(sites):
    """The copy has the active site's settings, as the manual on backups creates it."""
    active, standby = sites.roles()
    copy, lineage = (
        Site(replace(active.deployment, namespace="again", out="again"), "", "", ""),
        active.wait_for_backup(),
    )
    active.on_primary("CREATE TABLE origin (name text)")
    try:
        copy.install(*active.site_setting, f"restore.lineage={lineage}", "postgres.nodes=1")
        assert copy.wait_for_backup() != lineage
        copy.sql(
            INSTANCES[0], "DROP TABLE IF EXISTS origin", "CREATE TABLE origin AS SELECT 'staging'", SWITCH_WAL
        )
        active.on_primary("INSERT INTO origin VALUES ('production')", SWITCH_WAL)
        await_replay(sites)
        done = sites.run("status")
        assert done.returncode == 0
        assert f"it is a copy, and not the site {active.name}" in done.stdout
        done = sites.run("take-over", f"--at={standby.name}", "--yes")
        assert done.returncode == 0
        assert "IS ACTIVE AND HEALTHY" in done.stdout
        assert standby.on_primary("TABLE origin") == ["production"]
        active.await_phase("standby")
        assert copy.sql(INSTANCES[0], "TABLE origin") == ["staging"]
    finally:
        copy.remove()
    sites.await_copy()


def test_a_takeover_needs_no_repository_and_the_former_site_retires_when_that_returns(sites):
    former, standby = sites.roles()
    sites.repository.allow_only([])
    done = sites.run("take-over", f"--at={standby.name}", "--yes")
    assert done.returncode == 0
    assert "the other site cannot learn of the takeover" in done.stdout
    standby.on_primary("CREATE TABLE meanwhile AS SELECT 'here'")
    standby.crash(INSTANCES)
    assert standby.on_primary(f"TABLE {EARLIER}", "TABLE meanwhile") == ["here"] * 2
    assert sites.run("status").returncode == 1
    sites.repository.allow_all()
    former.await_phase("standby")
    sites.await_copy()


def assert_follows(sites):
    """Write a row, and assert that a switch brings it to the other site."""
    sites.await_copy()
    active, standby = sites.roles()
    name = f"t{time.time_ns()}"
    active.on_primary(f"CREATE TABLE {name} AS SELECT 'here'")
    assert sites.run("switch", f"--to={standby.name}").returncode == 0
    assert standby.on_primary(f"TABLE {EARLIER}", f"TABLE {name}") == ["here"] * 2


@pytest.mark.usefixtures("same_passwords")
def test_the_standby_follows_through_failovers_without_a_copy(sites):
    active, standby = sites.roles()
    before = standby.identities()
    for _ in range(2):
        active.crash([active.await_phase("active")["primary"]])
    assert standby.ha("restore", "--at=latest", "--yes").returncode == 1
    assert_follows(sites)
    assert standby.identities() == before


@pytest.mark.usefixtures("same_passwords")
def test_the_standby_recovers_from_a_gap_in_the_archive(sites):
    active, standby = sites.roles()
    before = standby.identities()
    sites.repository.allow_only(active.addresses())
    statements = ["SELECT pg_current_xact_id()", "SELECT pg_walfile_name(pg_switch_wal())"] * 3
    segment = active.on_primary(*statements)[3]
    assert active.ha("backup", "--wait").returncode == 0
    assert sites.repository.shell(f"find /var/lib/postgresql/store -name '{segment}-*' -delete -print")
    sites.repository.allow_all()
    eventually(
        standby.identities, lambda now: all(now) and not set(now) & set(before), within=2 * DEADLINES.healthy
    )
    assert_follows(sites)


@pytest.mark.usefixtures("same_passwords")
def test_a_switch_of_five_gigabytes_is_as_short(sites, measured):
    active, standby = sites.roles()
    active.on_primary(GROW.format("large", 5120))
    eventually(standby.state, lambda state: not state["behind"], within=4 * DEADLINES.healthy)
    with SiteWriters(sites) as writers:
        downtimes = [switch(sites, writers, to) for to in (standby, active)]
    active.on_primary("DROP TABLE large")
    measured("write downtime", downtimes)
    assert writers.findings(active) == writers.overlaps() == []
    assert max(downtimes) < SWITCH_S


@contextmanager
def at_each_step(sites, call):
    """Call a function with each step that an instance logs from now on, and with its site and pod."""
    is_over, readers = threading.Event(), []
    since = since_now()

    def read(site, pod):
        while not is_over.wait(0.5):
            command = site.command("logs", "--follow", since, pod, "--container=postgres")
            with subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
            ) as reader:
                readers.append(reader)
                for line in reader.stdout:
                    for step in (step for step in STEPS if f"decision site: {step}" in line):
                        call(step, site, pod)

    for site in (sites.east, sites.west):
        for pod in INSTANCES:
            threading.Thread(target=read, args=(site, pod), daemon=True).start()
    try:
        yield
    finally:
        is_over.set()
        for reader in readers:
            reader.kill()


@pytest.fixture(scope="module")
def slow_steps(sites, same_passwords):
    """Pause after each step, so that a kill lands before the next. The rollout must not change the active site.

    The pauses stay, and would count against the time limits of other tests. So the tests with this fixture come last.
    """
    active, standby = sites.roles()
    for site in (active, standby):
        site.apply("failpoints.hold_in_site_switch=3")
    for site in (active, standby):
        site.await_rollout()
    assert sites.roles() == (active, standby)


@pytest.mark.parametrize("victim", ["instance", "site"])
def test_a_switch_survives_a_kill_after_each_step(sites, slow_steps, victim):
    """The command is killed too, and run again. The instance is the one that has taken the step."""
    to, left, killed = sites.roles()[1], dict.fromkeys(STEPS, True), queue.Queue()

    def kill(step, site, pod):
        if left.pop(step, False):
            site.crash(INSTANCES if victim == "site" else [pod])
            killed.put(f"killed after: {step}, on {pod} of {site.name}")

    with SiteWriters(sites) as writers, at_each_step(sites, kill):
        writers.switches.append((time.monotonic(), to.name))
        for _ in STEPS:
            with subprocess.Popen(
                sites.command("switch", f"--to={to.name}"), cwd=sites.settings.root
            ) as command:
                try:
                    print(killed.get(timeout=2 * DEADLINES.healthy))
                finally:
                    command.kill()
        assert sites.run("switch", f"--to={to.name}").returncode == 0
        writers.await_writes()
    assert sites.roles()[0] is to
    assert writers.findings(to) == writers.overlaps() == []
