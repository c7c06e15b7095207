import signal
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from kube_flask.base.signals import interrupted_by_signals
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.events import Decision, Event, Eviction, FaultMark, Health, Operation, Run, Sample
from kube_flask.chaos.progress import FOUND, INVALID, PASSED, UNUSABLE, event_log, show, while_healing, worst
from kube_flask.typed import typed


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_termination_signals_raise_keyboard_interrupt(number: signal.Signals) -> None:
    before = signal.getsignal(number)
    with pytest.raises(KeyboardInterrupt, match=number.name), interrupted_by_signals():
        signal.raise_signal(number)
    assert signal.getsignal(number) == before


def test_deferred_signal_is_raised_after_the_block() -> None:
    output: list[str] = []

    def heal() -> None:
        with while_healing(output.append):
            signal.raise_signal(signal.SIGTERM)
            output.append("healed")

    with pytest.raises(KeyboardInterrupt, match="SIGTERM"):
        heal()
    assert output == ["healing the faults before exiting", "healed"]


def test_nothing_is_raised_without_a_signal() -> None:
    with while_healing(print):
        pass


def sample(at: float, role: str) -> Sample:
    return Sample("postgres-0", at, 0.01, "primary" if role == "primary" else "silent", error="refused")


def test_event_log_lists_changes_in_order_timed_from_the_first_fault() -> None:
    events: list[Event] = [
        sample(9.0, "primary"),
        Operation("ledger", "r-1", 9.5, 9.5, 9.6, "ok"),
        sample(9.8, "primary"),
        sample(10.3, "silent"),
        FaultMark("pod-lost", "inject", 10.0, "postgres-0"),
        Eviction("postgres-1", 10.5, 429, dry_run=True, ready=3),
        Eviction("postgres-1", 10.6, 429, dry_run=False, ready=2),
        Decision("postgres-1", 11.0, "promoted"),
        Health(12.0, ("postgres-0 is not ready.",)),
        Health(13.0, ("postgres-0 is not ready.",)),
        Health(14.0, ()),
    ]
    assert event_log(events) == [
        "   +0.00  inject pod-lost on postgres-0",
        "   +0.30  postgres-0 is silent refused",
        "   +0.60  eviction of postgres-1 answered 429",
        "   +1.00  postgres-1: promoted",
        "   +2.00  postgres-0 is not ready.",
        "   +4.00  healthy",
    ]


def test_event_log_keeps_all_faults_and_the_last_other_events() -> None:
    fault = FaultMark("pod-lost", "inject", 0.0, "postgres-0")
    lines = event_log([fault, *(Decision("agent", float(at), str(at)) for at in range(100))])
    assert lines[0].endswith("inject pod-lost on postgres-0")
    assert lines[1].endswith("agent: 88")
    assert lines[-1].endswith("agent: 99")


def test_end_of_a_fault_is_not_printed_as_healed() -> None:
    assert event_log([FaultMark("command", "heal", 1.0, "endpoint")]) == [
        "   +0.00  fault ended: command on endpoint"
    ]


@pytest.mark.parametrize(("target", "hint"), [("kind", "heal`"), ("dsn", "heal --dsn ADDRESS --heal CMD`")])
def test_heal_hint_matches_the_target(target: str, hint: str) -> None:
    output = StringIO()
    run = Run("r-1", "command", target, ("one",), 0, "v", "", 0.0)
    show(Console(file=output), Verdict(run, False, ("The clients were late.",), (), {}), Path("x.jsonl"))
    assert typed(f"`kube-flask chaos {hint} undoes leftover faults") in output.getvalue()


def test_without_a_fault_times_count_from_the_start() -> None:
    run = Run("r-1", "quiet", "kind", ("postgres-0",), 1, "v", "", 10.0)
    assert event_log([run, Health(12.5, ())]) == ["   +0.00  r-1 begins", "   +2.50  healthy"]


def test_failed_run_outranks_an_invalid_one_in_the_exit_code() -> None:
    assert worst([PASSED, FOUND, INVALID]) == FOUND
    assert worst([INVALID, PASSED]) == INVALID
    assert worst([FOUND, UNUSABLE]) == UNUSABLE
    assert worst([]) == PASSED
