"""One installation with a continuous writer serves all tests in this folder."""

import os
from collections.abc import Iterator
from contextlib import closing

import pytest

from e2e.commands.installation import NAMESPACE, SETTLED_S, Installation
from e2e.commands.judges import Judges, Ledger
from e2e.commands.user import User
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import uninstall
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replaces the check of the platform that the other tests share, which these tests do not use."""


@pytest.fixture(scope="package")
def installation(
    settings: Settings, kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Installation]:
    def phase() -> str:
        return kubectl(
            "get", "namespace", NAMESPACE, "--ignore-not-found", "--output=jsonpath={.status.phase}"
        )

    eventually(phase, lambda seen: seen != "Terminating", within=SETTLED_S)
    try:
        with closing(Installation(settings, kubectl, tmp_path_factory.mktemp("commands"))) as made:
            made.apply()
            yield made
    finally:
        if not os.environ.get("KEEP_INSTALLATION"):
            uninstall(kubectl, NAMESPACE)


@pytest.fixture(scope="package")
def judges(installation: Installation) -> Iterator[Judges]:
    with Ledger(installation) as ledger:
        yield Judges(installation, ledger)


@pytest.fixture
def user(request: pytest.FixtureRequest, installation: Installation, judges: Judges) -> Iterator[User]:
    """After a failed test, the usual settings are applied again, so that the next test is not blamed."""
    failed_before = request.session.testsfailed
    yield User(installation, judges)
    if request.session.testsfailed > failed_before:
        installation.apply()
        judges.ledger.give_up(0, float("inf"))
        judges.accept()
