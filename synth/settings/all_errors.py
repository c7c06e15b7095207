"""Find all errors of the settings in one run, although validation stops at the first.

The invalid setting is left out, and the rest is validated again. An error that only follows from leaving out a setting
is not reported.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence

from kube_flask.synth.settings.sources import InvalidSetting, SourcedValue, UsageError

__all__ = ["MAX_ERRORS", "SeveralErrors", "combined", "errors_of"]

MAX_ERRORS = 20
"""Each further error costs one more validation, so a wholly wrong file is refused after this many."""
DECLARES_NAMES = re.compile(r"databases?|users|databases\.[^.]*\.owner")
"""Without these, a role may refer to a database or an owner that is not declared."""


class SeveralErrors(UsageError):
    """Several errors, each on a line of its own."""

    def __init__(self, errors: Sequence[UsageError]) -> None:
        count = f"the first {MAX_ERRORS}" if len(errors) >= MAX_ERRORS else len(errors)
        lines = [f"{count} errors in the settings:", *(f"  {one}" for one in errors[:MAX_ERRORS])]
        ValueError.__init__(self, "\n".join(lines))


def combined(errors: Sequence[UsageError]) -> UsageError:
    """Return the one exception that reports these errors."""
    distinct = list({str(one): one for one in errors}.values())
    return distinct[0] if len(distinct) == 1 else SeveralErrors(distinct)


def errors_of(
    given: Mapping[str, SourcedValue],
    validate: Callable[[Mapping[str, SourcedValue]], object],
    unreadable: Collection[str] = (),
) -> list[UsageError]:
    """Return the errors for which `validate` refuses the values. `unreadable` names those that are already left out."""
    errors: list[UsageError] = []
    rest, left_out = dict(given), list(unreadable)
    for _ in range(MAX_ERRORS):
        try:
            validate(rest)
        except InvalidSetting as error:
            if not any(_follows_from(error, one, rest) for one in left_out):
                errors.append(error)
            if not (names := _causes(error.setting, rest)):
                break
            left_out += [error.setting, *names]
            rest = {name: one for name, one in rest.items() if name not in names}
        else:
            break
    return errors


def _is_within(name: str, group: str) -> bool:
    return f"{name}.".startswith(f"{group}.")


def _causes(setting: str, given: Mapping[str, SourcedValue]) -> set[str]:
    """Return the given names behind an error: the setting or, if that has its default, the nearest group around it."""
    while setting:
        if names := {name for name in given if _is_within(name, setting)}:
            return names
        setting = setting.rpartition(".")[0]
    return set()


def _follows_from(error: InvalidSetting, left_out: str, given: Mapping[str, SourcedValue]) -> bool:
    """Return whether the error may exist only because that setting was left out."""
    group, _, leaf = left_out.rpartition(".")
    is_given = any(
        _is_within(name, error.setting) or (one.value and _is_within(error.setting, name))
        for name, one in given.items()
    )
    if not is_given and error.setting.split(".")[0] == left_out.split(".")[0]:
        return True
    if (
        DECLARES_NAMES.fullmatch(left_out)
        and error.setting.startswith("roles.")
        and error.why.startswith("names ")
    ):
        return True
    # A message names a setting of its own group, and a database or role, without the group.
    is_short = group in (error.setting.rpartition(".")[0], "databases", "roles")
    word = f"`{leaf}`" if not group else leaf if is_short else left_out
    return re.search(rf"(?<!\w){re.escape(word)}(?!\w)", error.why) is not None
