"""Keep the first release's import paths working, such as `from chaos.checkers.story import tell`."""

import importlib
from collections.abc import Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

MODULES = {
    "accounts": {"first_release": "Accounts"},
    "convergence": {"acknowledged": "convergence", "gaps": "health"},
    "faults": {
        "first_release": "Presence first_inject last_mark moment presences",
        "history_index": "present_in",
    },
    "frozen": {"authority": "FREEZES STOOD_STILL_S", "first_release": "Frozen"},
    "generator": {"gaps": "LATE_S instrument latencies quantile"},
    "phases": {"gaps": "STEPS phases steps_of"},
    "reads": {"acknowledged": "fresh_reads non_monotonic_read stale_read"},
    "reigns": {"first_release": "Newest Reign Reigns", "primaries": "Term"},
    "story": {"first_release": "Story tell", "history_index": "NOBODY Rows kind_of values_by_kind"},
    "validity": {"judge": "invalid_because"},
}
"""Released module → current module → the names that it provides. All modules are in `chaos.checkers`."""
PACKAGE = "chaos.checkers."


class AliasFinder(MetaPathFinder, Loader):
    """Builds a released module from the current modules that have its names."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec for a released path, and None for any other."""
        is_released = fullname.startswith(PACKAGE) and fullname.removeprefix(PACKAGE) in MODULES
        return ModuleSpec(fullname, self) if is_released else None

    def exec_module(self, module: ModuleType) -> None:
        """Fill the empty module that Python created."""
        found = {
            name: getattr(importlib.import_module(PACKAGE + current), name)
            for current, names in MODULES[module.__name__.removeprefix(PACKAGE)].items()
            for name in names.split()
        }
        vars(module).update(found, __all__=sorted(found))
