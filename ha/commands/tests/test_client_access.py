"""`ha status` is healthy only if a new client can log in and commit, and says why not."""

import json

import pytest

from ha.commands import status
from ha.commands.status import Report, with_client_access
from ha.commands.tests.test_status import NODES, node, pool, settings
from ha.net.http import Answer, Route
from ha.site.tests.test_decide import STANDBY
from ha.status import client_access
from ha.status.client_access import connections_line, limit_warnings
from ha.status.model import InstanceStatus, PoolerStatus
from ha.tests.local_http import serving

FULL = {"cause": "full", "used": 60, "limit": 60}
SESSIONS, LOG = "`kube-flask sessions`", "`kubectl logs pgpool-a`"


def access_problems(nodes, pools):
    return client_access.access_problems(
        [*map(InstanceStatus.parse, nodes)], [*map(PoolerStatus.parse, pools)]
    )


def problems(primary=None, **poolers):
    nodes = [node(0, serving={"primary": primary or {"cause": None}}), *NODES[1:]]
    return access_problems(nodes, [pool(serving=poolers)])


@pytest.mark.parametrize(
    ("through", "verdict", "cause", "command", "by_workload"),
    [
        ("primary", FULL, "has reached max_connections and refuses new clients (60 of 60", SESSIONS, True),
        (
            "primary",
            {"cause": "hangs"},
            "has not answered a new client within 5 s",
            "`kubectl logs postgres-0`",
            False,
        ),
        ("pgbouncer", {"cause": "hangs"}, "has not answered a new client within 5 s", LOG, False),
        ("primary", {"cause": "closed"}, "pg_hba.conf", "`kubectl delete pod postgres-0`", False),
        ("primary", {"cause": "read_only", "detail": "ALTER ROLE ALL"}, "ALTER ROLE ALL has", "psql`", True),
        ("primary", {"cause": "wraparound"}, "refuses all writes", "runbook WraparoundApproaching", True),
        ("pgpool", FULL, "pgpool (port 5432) in pgpool-a is full", SESSIONS, True),
        ("pgpool", {"cause": "closed"}, "finds no primary that accepts clients", LOG, False),
        ("pgpool", {"cause": "refused", "detail": "{why}"}, "refuses a new client ({why})", LOG, False),
        ("pgpool", {"cause": "of a later release"}, "(of a later release)", LOG, False),
        ("pgbouncer", FULL, "raise pgpool.pooled_clients", SESSIONS, True),
        ("pgbouncer", {"cause": "closed"}, "is paused", LOG, False),
        ("pgbouncer", {"cause": "down"}, "PgBouncer (port 6432) in pgpool-a does not answer", LOG, False),
        (
            "pgbouncer",
            {"cause": "no_server_connection", "detail": "shop"},
            "connection for shop",
            SESSIONS,
            True,
        ),
        ("error", "no answer", "has not reported whether clients can log in (no answer)", LOG, False),
    ],
)
def test_each_problem_names_its_cause_and_the_next_command(through, verdict, cause, command, by_workload):
    [problem] = problems(**{through: verdict})
    assert cause in problem.message
    assert command in problem.message
    assert problem.by_workload is by_workload


def test_a_full_primary_explains_the_poolers_failed_logins():
    found = problems(FULL, pgpool={"cause": "refused"}, pgbouncer={"cause": "hangs"})
    assert [(one.by_workload, "max_connections" in one.message) for one in found] == [(True, True)]
    assert len(problems(FULL, pgbouncer={"cause": "down"})) == 2


def test_logins_that_hang_on_the_primary_are_reported_once():
    [problem] = problems({"cause": "hangs"}, pgpool={"cause": "hangs"})
    assert problem.message.startswith("the primary")


READER = {"name": "postgres-reader-0", "state": "streaming", "sync_state": "async", "lag_bytes": 0}


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        pytest.param({"started_with": 3, "commit_wait_s": 9.9}, None, id="busy"),
        pytest.param({"started_with": 1, "replicas": []}, None, id="a single instance"),
        pytest.param({"started_with": 3, "replicas": [], "confirming": 2}, None, id="answers late"),
        pytest.param({"started_with": 3, "replicas": [READER]}, "0 standbys acknowledge them and 1 must"),
        pytest.param({"started_with": 5, "replicas": node(0)["replicas"][:1]}, "and 2 must"),
        pytest.param({"started_with": 1, "replicas": [], "commit_wait_s": 10}, "have waited for 10 s"),
    ],
)
def test_commits_that_hang(changed, message):
    found = access_problems([node(0, **changed), node(1, started_with=3)], [pool()])
    assert [message in one.message for one in found] == ([True] if message else [])


@pytest.mark.parametrize(
    ("verdict", "is_warned"),
    [
        ({"used": 48, "limit": 60}, False),
        ({"used": 49, "limit": 60}, True),
        (FULL, False),
        ({"used": 1}, False),
    ],
)
@pytest.mark.parametrize("through", ["primary", "pgpool", "pgbouncer"])
def test_a_warning_comes_before_a_limit_is_reached(through, verdict, is_warned):
    found = limit_warnings([PoolerStatus.parse(pool(serving={through: verdict}))])
    assert ["49 of 60 connections in use" in one for one in found] == [True] * is_warned


def test_the_line_about_the_primarys_connections():
    assert connections_line([*map(InstanceStatus.parse, NODES)]) is None
    primary = node(0, serving={"primary": {"used": 14, "limit": 257}})
    assert (
        connections_line([InstanceStatus.parse(primary)])
        == "primary postgres-0: 14 of 257 connections in use"
    )


def report(nodes):
    return Report(tuple(nodes), (pool(),), (), hosts=dict.fromkeys(("postgres-0", "pgpool-a"), "127.0.0.1"))


@pytest.mark.parametrize(
    ("nodes", "verdict", "ready", "expected"),
    [
        pytest.param(NODES, {}, None, (0, 0), id="no API server"),
        pytest.param(NODES, {"used": 59, "limit": 60}, 1, (0, 0), id="nearly full"),
        pytest.param(NODES, FULL, 2, (1, 1), id="full"),
        pytest.param(NODES, {}, 0, (1, 0), id="a Service without a ready pod"),
        pytest.param([node(0, site=STANDBY.to_json())], FULL, 0, (0, 0), id="a standby site"),
    ],
)
def test_the_exit_code_and_the_json_output(nodes, verdict, ready, expected, monkeypatch, capsys):
    answers = iter([{"pgpool": verdict}, {}])
    monkeypatch.setattr(status, "collect", lambda _: report(nodes))
    monkeypatch.setattr(status, "ready_poolers", lambda _: ready)
    with serving([Route("GET", "/serving", lambda _: Answer(200, next(answers)), "tok")]) as port:
        code = status.status(settings(port, "tok"), as_json=True)
    found = json.loads(capsys.readouterr().out)
    assert (code, len(found["workload"])) == expected
    assert (found["healthy"], len(found["why"])) == (not code, code)


def test_no_login_is_tried_without_a_primary():
    before = report(NODES[1:])
    assert with_client_access(settings(1, "tok"), before) is before
