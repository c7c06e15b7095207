"""Each judge notices the harm that it is there for."""

import pytest

from e2e.commands.judges import CONFIGURATION, FOLDERS
from e2e.support.writers import TABLE

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

RULES = "/run/postgresql/pg_hba.conf"


def findings_between(user, pod, harm, repair):
    user.installation.shell(pod, harm)
    try:
        return "\n".join(user.judges.findings())
    finally:
        user.installation.shell(pod, repair)
        user.judge(changes=(CONFIGURATION, FOLDERS))


def test_a_rule_that_rejects_clients_at_the_next_reload_is_found(user):
    pod = user.installation.standbys()[0]
    found = findings_between(
        user, pod, f"sed -i '1i host ledger all all reject' {RULES}", f"sed -i 1d {RULES}"
    )
    assert f"{pod}: configuration: {RULES} was" in found
    assert f"{pod}: no login after a reload" in found


def test_a_directory_beside_the_data_is_found(user):
    found = findings_between(user, "postgres-1", "mkdir store", "rmdir store")
    assert "postgres-1: folders: /var/lib/postgresql/store/ was None" in found


def test_a_lost_row_is_found(user):
    user.judges.ledger.wait_for_each()
    row = next(one.row for one in reversed(user.judges.ledger.attempts()) if not one.error)
    harm, repair = (
        f'psql ledger -c "{statement}"'
        for statement in (
            f"DELETE FROM {TABLE} WHERE name = '{row}'",
            f"INSERT INTO {TABLE} VALUES ('{row}')",
        )
    )
    found = findings_between(user, user.installation.primary(), harm, repair)
    assert found == f"1 acknowledged rows are lost: {row}"
