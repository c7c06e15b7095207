"""Without the admission policies, a wrong setting reaches the agents. They lose nothing, and heal once it is reverted.

ha/tests/simulation/test_wrong_settings.py has more wrong settings.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import pytest

from e2e.clients.declared import namespace
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.other_deployment import GUARDS, OtherDeployment
from e2e.support.version_images import load_newest
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.images import builder
from kube_flask.synth.settings.versions import DEFAULT

pytestmark = [pytest.mark.full, pytest.mark.settings]

NAMESPACE = "no-policies"
PODS = ("postgres-0", "postgres-1", "postgres-2")


@dataclass
class Unguarded:
    """The installation, its right settings, and the rows that it has acknowledged."""

    other: OtherDeployment
    right: tuple[str, ...]
    rows: set[str] = field(default_factory=set)

    def write(self) -> bool:
        """Try to commit a row, and return whether that was acknowledged."""
        with suppress(Refused):
            self.rows.add(self.other.as_client("INSERT INTO orders DEFAULT VALUES RETURNING id"))
            return True
        return False

    def await_problem(self, text: str) -> None:
        eventually(
            lambda: " ".join(self.other.report()["why"]), lambda why: text in why, within=DEADLINES.healthy
        )

    def data_files(self) -> list[str]:
        """Return the inode of a file in each data directory, which a clone would change."""
        stat = "stat", "--format=%i", "/var/lib/postgresql/pgdata/PG_VERSION"
        return [self.other("exec", pod, "--container=postgres", "--", *stat) for pod in PODS]

    @contextmanager
    def wrong(self, *sets: str) -> Iterator[None]:
        """Apply these settings during the block. Afterwards all data must be there, without a clone."""
        before = self.data_files()
        eventually(self.write, bool, within=DEADLINES.served)
        self.other.apply(*self.right, *sets)
        yield
        self.other.apply(*self.right)
        rolled_out = "rollout", "status", "statefulset/postgres", "--timeout=1s"
        eventually(lambda: self.other(*rolled_out), bool, within=DEADLINES.healthy)
        self.other.healthy_primary()
        eventually(self.write, bool, within=DEADLINES.served)
        assert self.rows <= set(self.other.as_client("SELECT id FROM orders").split())
        assert self.data_files() == before


@pytest.fixture(scope="module")
def unguarded(
    settings: Settings, kubectl: Kubectl, target: object, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Unguarded]:
    other = OtherDeployment(settings, kubectl, tmp_path_factory.mktemp("manifests"), NAMESPACE)
    right = ("cluster_scoped=false", "databases.shop=", *load_newest(settings))
    with namespace(kubectl, NAMESPACE):
        other.apply(*right)
        other.healthy_primary()
        assert not kubectl(
            "get", GUARDS, f"--selector=app.kubernetes.io/instance={NAMESPACE}", "--output=name"
        )
        create = "CREATE TABLE IF NOT EXISTS orders (id serial)"
        eventually(lambda: other.as_client(create), lambda _: True, within=DEADLINES.served)
        yield Unguarded(other, right)
        other("delete", "statefulset/postgres", "deployment/pgpool", "--wait=false")
        other("delete", "pods", "--all", "--grace-period=1", "--wait=false")


def test_an_image_of_a_lower_version_leaves_the_data_alone(unguarded: Unguarded, settings: Settings) -> None:
    if settings.major != DEFAULT:
        pytest.skip("needs the image of the oldest major version")
    tag = builder.loaded_tags(settings)["postgres"]
    with unguarded.wrong(f"postgres.version={DEFAULT}", f"images.tag.postgres={tag}"):
        unguarded.await_problem("check the setting postgres.version")
        unguarded.write()
