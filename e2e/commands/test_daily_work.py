"""Each `kube-flask` command that runs `ha` works from the user's folder, with and without a terminal."""

import re
import time

import pytest

from e2e.commands.installation import NAMESPACE
from e2e.commands.judges import EVERYTHING, FOLDERS, READER_DATA, RESTART
from e2e.commands.terminal import CTRL_C
from e2e.commands.user import PROMPT, Expected
from e2e.support.other_deployment import GUARDS

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]


def test_the_short_commands(user):
    standby = user.installation.standbys()[0]
    user.run(f"kube-flask switchover {standby}", says=f"switchover: namespace {NAMESPACE}", changes=RESTART)
    assert user.installation.primary() == standby
    user.run_and_go_on("kube-flask reconnect shop < /dev/null", says="pooler pod")
    user.run_and_go_on("kube-flask status --decisions", says="postgres-2")
    user.run_and_go_on("kube-flask upgrade --check", refusal="Nothing was changed")
    user.run_and_go_on("kube-flask move", exits=(1,), says="have no `move`")
    user.run_and_go_on(f"kube-flask unlock {standby} --yes", exits=(1,), says="Promised epoch")
    user.run("kube-flask restore --secrets", says="No Secret")


def test_a_named_backup_is_restored_in_place_and_the_restore_is_undone(user):
    installation, ledger = user.installation, user.judges.ledger
    restore, orders = "kube-flask restore --in-place --at before", "SELECT count(*) FROM orders"
    installation.write_orders()
    began = time.monotonic()
    user.run_and_go_on("kube-flask backup --name before", says="is complete", is_slow=True)
    installation.sql(installation.primary(), "DELETE FROM orders", "shop")
    user.run_and_go_on("kube-flask backups", says="│ before ")

    user.run_and_go_on(f"{restore} < /dev/null", refusal="nothing was done")
    with user.terminal(restore) as terminal:
        terminal.wait_for(PROMPT)
        terminal.press(CTRL_C)
        Expected(refusal="nothing was done").check(terminal.finish())
    restored = user.run_and_go_on(f"echo {NAMESPACE} | {restore}", says="complete after", is_slow=True)
    assert installation.sql(installation.primary(), orders, "shop") == "1"
    announced = ledger.give_up(began, restored_at := time.monotonic())
    user.judge(EVERYTHING)
    # The restored data accepts writes before the command returns, and the undo discards those.
    rolled_back = announced - ledger.stored()
    assert rolled_back, "the restore has rolled nothing back"

    [undo] = re.findall(r"To undo it: (.*)", restored.output)
    user.run_and_go_on(undo, confirms=True, is_slow=True)
    assert installation.sql(installation.primary(), orders, "shop") == "0"
    ledger.expect_again(rolled_back)
    ledger.give_up(restored_at, time.monotonic())
    user.judge(EVERYTHING)
    user.run("kube-flask restore --done", confirms=True, says="was deleted", changes=(FOLDERS,))


def test_an_uninstall_keeps_the_data_even_from_a_repeated_delete(user):
    guard = f"validatingwebhookconfiguration {NAMESPACE}-keeps-data"
    user.run_and_go_on(f"kubectl patch {guard} --patch 'metadata: {{finalizers: null}}'")
    user.type_and_go_on("kube-flask uninstall", confirms=True, says="volumes and Secrets stay", is_slow=True)
    assert user.installation.pods() == []
    ours = f"app.kubernetes.io/instance={NAMESPACE}"
    left = user.run_and_go_on(f"kubectl get {GUARDS} --selector={ours} --output=name")
    assert {line.rpartition("/")[2] for line in left.lines} == {f"{NAMESPACE}-keeps-data"}
    for _ in range(3):
        user.run_and_go_on("kubectl delete -f dist --ignore-not-found", exits=(1,), says="holds all data")
    user.run_and_go_on(
        "kube-flask uninstall --delete-data", declines=True, exits=(1,), says="data-postgres-0"
    )
    user.run("kubectl apply --server-side -f dist", changes=(*RESTART, READER_DATA))
