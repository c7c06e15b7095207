"""One apply ends the login and the sessions of a role, on every instance and at both ports, and empties its copy."""

import json
import sys
from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg2
import pytest

from e2e.clients.declared import CREATED_S, declared, namespace
from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl
from e2e.support.platform import CONNECT_S
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint, parameters
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.only_on("kind"), pytest.mark.full, pytest.mark.databases]

WEB = "leaver-web"
COMMANDS = [f"{sys.executable} -m kube_flask synth --settings my.yaml", "kubectl apply --server-side -f dist"]
ROLES = {"leaver": {"databases": ["shop"], "namespaces": [WEB]}, "paused": {"databases": ["shop"]}}
BEFORE = {"databases": {"shop": {}}, "roles": ROLES}
AFTER = {"databases": {"shop": {}}, "roles": {"paused": {"login": False}}}
ENDED_S = 30
"""The agents read the settings every 5 s, and each instance checks its sessions at least as often."""


def works(session: psycopg2.extensions.connection) -> bool:
    try:
        with session.cursor() as cursor:
            cursor.execute("SELECT 1")
    except psycopg2.Error:
        return False
    return True


def test_a_role_is_locked_out_by_one_apply_and_returns_with_its_entry(
    target: KindTarget, kubectl: Kubectl, settings: Settings
) -> None:
    clients = target.access.clients
    ends = [*clients.addresses.direct.values(), clients.addresses.pool, target.access.pooled()[0]]
    with (
        namespace(kubectl, WEB),
        declared(target, kubectl, settings, BEFORE, COMMANDS) as shop,
        ExitStack() as stack,
    ):
        passwords = {role: shop.secret(role)["password"] for role in ("shop", *ROLES)}

        def connect(role: str, end: Endpoint, database: str = "shop") -> psycopg2.extensions.connection:
            login = replace(clients.login(), user=role, password=passwords[role], database=database)
            session = psycopg2.connect(**parameters([end], login), connect_timeout=CONNECT_S)
            session.autocommit = True
            return session

        def logins(database: str = "shop") -> list[bool]:
            def logs_in(role: str, end: Endpoint) -> bool:
                try:
                    with closing(connect(role, end, database)) as session:
                        return works(session)
                except psycopg2.OperationalError:
                    return False

            return [logs_in(role, end) for role in ROLES for end in ends]

        def copy() -> dict[str, str]:
            return kubectl.secret("db-leaver", f"--namespace={WEB}")

        def apply(wanted: object) -> None:
            (BUILD / "declared" / "my.yaml").write_text(json.dumps(wanted))
            shop.run_blocks(COMMANDS)

        def await_access() -> None:
            eventually(logins, all, within=CREATED_S)
            eventually(copy, lambda values: values["password"] == passwords["leaver"], within=CREATED_S)

        await_access()
        theirs = [stack.enter_context(closing(connect(role, end))) for role in ROLES for end in ends]
        owners = [stack.enter_context(closing(connect("shop", end))) for end in ends]
        assert all(map(works, theirs))

        apply(AFTER)
        eventually(lambda: [one for one in theirs if works(one)], [].__eq__, within=ENDED_S)
        assert not any(logins() + logins("postgres"))
        assert all(map(works, owners))
        eventually(copy, lambda values: not any(values.values()), within=ENDED_S)

        apply(BEFORE)
        await_access()
