"""Each way to call `ha`, and what it must do on a healthy installation without `move`, `site` or a newer version.

docs/tests/test_commands.py requires a form for every subcommand, action, option and argument of the parser.
"""

from e2e.commands.judges import BACKUPS, EVERYTHING, FOLDERS, RESTART
from e2e.commands.user import Expected

__all__ = ["IN_A_POOLER_POD", "IN_A_POSTGRESQL_POD", "NO_MOVE", "NO_UPGRADE", "WRONG_POD"]

NO_MOVE = Expected(refusal="have no `move`")
NO_SITE = Expected(refusal="have no `site`")
NO_UPGRADE = Expected(refusal="Nothing was changed", says="raise postgres.version")
NO_UNLOCK = Expected(refusal="^ha unlock: ")
ENTRY_POINT = Expected(refusal="entry point", lines=1)
WRONG_POD = Expected(refusal=r"run this in a \w+ pod|entry point|repmgrd runs this hook", lines=1)

IN_A_POSTGRESQL_POD = {
    "ha --help": Expected("commands for operators"),
    "ha status": Expected("healthy"),
    "ha status --json": Expected('"healthy": true'),
    "ha status --decisions": Expected("postgres-2"),
    "ha status --decisions --json": Expected('"postgres-2"'),
    "ha reconnect": Expected("pooler pod"),
    "ha reconnect shop": Expected("pooler pod"),
    "ha reconnect nowhere": Expected(exits=(0, 1)),
    "ha secrets export": WRONG_POD,
    "ha secrets recover": Expected("none of the Secrets"),
    "ha unlock": NO_UNLOCK,
    "ha unlock --yes": NO_UNLOCK,
    "ha unlock --yes --without {primary}": NO_UNLOCK,
    "ha upgrade": NO_UPGRADE,
    "ha upgrade --check": NO_UPGRADE,
    "ha upgrade --yes --no-way-back --trust-functions --recompute-later": NO_UPGRADE,
    "ha move": NO_MOVE,
    "ha move --json": NO_MOVE,
    "ha move --wait": NO_MOVE,
    "ha move restart": NO_MOVE,
    "ha move restart --wait": NO_MOVE,
    "ha move switch": NO_MOVE,
    "ha move switch --disconnect": NO_MOVE,
    "ha move reopen": NO_MOVE,
    "ha move reopen --without-copy": NO_MOVE,
    "ha move stop": NO_MOVE,
    "ha move stop --yes": NO_MOVE,
    "ha move start": NO_MOVE,
    "ha move compare": NO_MOVE,
    "ha site status": NO_SITE,
    "ha site archive": NO_SITE,
    "ha site hurry": NO_SITE,
    "ha site switch --to west": NO_SITE,
    "ha site take-over": NO_SITE,
    "ha site take-over --without-repository": NO_SITE,
    "ha node": ENTRY_POINT,
    "ha pool": ENTRY_POINT,
    "ha store": ENTRY_POINT,
    "ha prove": ENTRY_POINT,
    "ha validate": Expected(refusal="^ha validate: ", lines=1),
    "ha validate 1001 2 3": Expected(refusal="^ha validate: ", lines=1),
    "ha promote": Expected("^ha promote: ", exits=(0, 1), lines=1),
    "ha follow 1001": Expected("^ha follow: ", exits=(0, 1), lines=1),
    "ha backup": Expected("ha backup: ", changes=(BACKUPS,)),
    "ha backup --full": Expected("ha backup: ", changes=(BACKUPS,)),
    "ha backup --wait": Expected(is_slow=True),
    "ha backup --name before": Expected("is complete", is_slow=True),
    "ha backup --name today": Expected(refusal="would be read as a time", lines=1),
    "ha backups": Expected("any time"),
    "ha backups --forget {lineage}": Expected(refusal="was not deleted"),
    "ha backups --forget {lineage} --yes": Expected(refusal="was not deleted"),
    "ha backups --forget nothing": Expected(refusal="no lineage"),
    "ha switchover {primary}": Expected("primary already"),
    "ha switchover nowhere": Expected(refusal="nowhere", lines=1),
    "ha switchover postgres-reader-0": Expected(refusal="postgres-reader-0", lines=1),
    "ha restore --at 2001-01-01": Expected(refusal="not a valid time", lines=1),
    "ha restore --at 2001-01-01T00:00:00Z": Expected(refusal="any time from .* to "),
    "ha restore --at 2001-01-01 --yes": Expected(refusal="not a valid time", lines=1),
    "ha restore --at 2001-01-01 --wait --ask": Expected(refusal="not a valid time", lines=1),
    "ha restore --at latest --lineage nothing": Expected(refusal="nothing"),
    "ha restore --at latest --lineage {lineage}": Expected(refusal="nothing was done", declines=True),
    "ha switchover": Expected(changes=RESTART),
    "ha switchover {standby}": Expected(changes=RESTART),
    "ha restore --at latest": Expected(confirms=True, changes=EVERYTHING),
    "ha restore --done": Expected("was deleted", confirms=True, changes=(FOLDERS,)),
    "ha backups --forget {former_lineage}": Expected("was deleted", confirms=True),
}
"""The tests fill in the names in braces."""

IN_A_POOLER_POD = {
    **{
        form: expected
        for form, expected in IN_A_POSTGRESQL_POD.items()
        if form.startswith(("ha --help", "ha status", "ha reconnect", "ha move --", "ha site status"))
    },
    "ha move": NO_MOVE,
    "ha secrets export": Expected('"logins"'),
}
"""A pooler pod answers every other form with WRONG_POD. The backup repository's pod does so for all but --help."""
