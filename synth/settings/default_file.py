"""The settings file that the `kube-flask` command reads unless an option names other settings.

`make` and the tests name a preset or run `python -m synth`, so they never read it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from kube_flask.synth.settings.sources import to_stderr

__all__ = ["MY_YAML", "NAMESPACE", "has_my_yaml", "settings_files"]

MY_YAML = Path("my.yaml")
NAMESPACE = "kube-flask"
"""The default of the setting `namespace`, for commands that read it without loading the settings' model."""


def has_my_yaml() -> bool:
    """Return whether the current folder has my.yaml. A broken link counts, so that reading it reports the error."""
    return os.path.lexists(MY_YAML)


def settings_files(
    command: str, given: Sequence[Path] | None, preset: str | None, say: Callable[[str], object] = to_stderr
) -> list[Path]:
    """Return the files of `--settings`. Without that option and `--preset`, choose my.yaml and report the choice."""
    if given or preset:
        return list(given or ())
    if has_my_yaml():
        say(f"{command}: using the settings in {MY_YAML}")
        return [MY_YAML]
    say(f"{command}: no {MY_YAML} found, using the default settings")
    return []
