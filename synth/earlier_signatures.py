"""Adapters for the public functions whose parameters have changed. Only synth/aliases.py refers to this module.

Each is named like its function, and returns it in a form that takes the arguments of every release.
"""

from collections.abc import Callable
from typing import Any

from kube_flask.synth.settings import Pods
from kube_flask.synth.settings.value_types import label as dns_label
from kube_flask.synth.settings.value_types import require

type Function = Callable[..., Any]


def _renamed(keywords: dict[str, Any], **names: str) -> dict[str, Any]:
    return {names.get(key, key): value for key, value in keywords.items()}


def add_policy(present: Function) -> Function:
    """Accept `right` and `sentence`."""
    return lambda *given, **named: present(*given, **_renamed(named, right="expression", sentence="message"))


def add_job(present: Function) -> Function:
    """Accept `restarts`, and a call without the fifth argument, `pods`."""

    def call(*given: Any, **named: Any) -> Any:
        missing = {"pods": Pods()} if len(given) < 5 else {}
        return present(*given, **missing | _renamed(named, restarts="backoff_limit"))

    return call


def agent_pod(present: Function) -> Function:
    """Accept `later_keys`, and a call without `optional_keys`."""
    missing: dict[str, Any] = {"optional_keys": ()}
    return lambda *given, **named: present(*given, **missing | _renamed(named, later_keys="optional_keys"))


def name(present: Function) -> Function:
    """Accept a setting and its value before `of`, and then check that value instead of returning a type."""

    def check(setting: str, value: str, of: str, label: bool = False) -> None:
        text = (dns_label if label else present)(of)
        require(bool(text.shape.fullmatch(value)), setting, f"is {value!r}; write {text.meaning}")

    return lambda *given, **named: (check if len(given) > 1 or "value" in named else present)(*given, **named)
