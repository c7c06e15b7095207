from collections.abc import Iterator

import pytest

from ha.module.tests.pooled import Ports, create_shop, ports_of
from ha.module.tests.servers import Servers, built_for
from ha.tests.local_postgres import Postgres
from kube_flask.synth.settings.versions import MAJORS


@pytest.fixture(scope="session", params=list(MAJORS))
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    with built_for(request.param) as found:
        yield found


@pytest.fixture(scope="module")
def shop(servers: Servers) -> Iterator[Postgres]:
    with servers.primary("wal_level=logical") as server:
        create_shop(server)
        yield server


@pytest.fixture
def ports(shop: Postgres) -> Iterator[Ports]:
    """Yield a new PgBouncer. Clients that take turns share its one server connection."""
    with ports_of(shop) as found:
        yield found
