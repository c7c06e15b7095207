from collections.abc import Iterator

import pytest

from ha.module.tests.servers import Servers, built_for
from synth.settings.versions import MAJORS


@pytest.fixture(scope="session", params=list(MAJORS))
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    with built_for(request.param) as found:
        yield found
