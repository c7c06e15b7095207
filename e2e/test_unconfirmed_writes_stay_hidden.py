"""A primary leads again that wrote what nobody confirmed: it is shown when standbys have it, and not before (I6)."""

import psycopg2
import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.conftest import Recorded
from e2e.support.platform import leads_again, primary, query

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


def test_what_only_an_old_primary_has_is_not_shown(target: KindTarget, recorded: Recorded) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        # It goes on writing, for confirmations that do not come.
        cut = live.inject("replication-cut", "primary>standbys")
        # One standby is not enough to go on without what it wrote.
        away = live.inject("node-paused", "other-standby")
        leads_again(target, old)
        with pytest.raises(psycopg2.OperationalError, match="rejects connection"):
            query(target, target.access.clients.of(old.name), "todo-ro", "SELECT 1")
        live.heal(away)
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
