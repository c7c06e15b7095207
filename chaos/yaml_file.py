"""Read an experiment or a table of the chaos suite."""

from pathlib import Path
from typing import Any

from kube_flask.synth.settings.files import read_values
from kube_flask.synth.settings.yaml_loader import BOOL, TEXT, StrictLoader, without_spelling


class _Loader(StrictLoader):
    """YAML 1.1 reads the key `on` as true; here only true and false are booleans."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        tag = super().resolve(kind, value, implicit)
        return TEXT if tag == BOOL and value.lower() not in ("true", "false") else tag


def read_yaml(path: Path) -> Any:
    """Return the values in a file. Raises UsageError."""
    return without_spelling(read_values(path, _Loader))
