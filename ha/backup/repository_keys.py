"""Keep the bucket's access keys in pgBackRest's configuration current. Teams replace them while the pods run."""

from __future__ import annotations

from collections.abc import Callable

__all__ = ["AZURE_KEYS", "S3_KEYS", "with_current_keys"]

S3_KEYS = {"repo1-s3-key": "access-key-id", "repo1-s3-key-secret": "secret-access-key"}
AZURE_KEYS = {"repo1-azure-account": "account", "repo1-azure-key": "key"}
"""pgBackRest's options, each with its key in the Secret of `backup.credentials`."""


def with_current_keys(configuration: str, mounted: Callable[[str], str]) -> str:
    """Return the configuration with the keys that are mounted now.

    Nothing else changes, and a key that has vanished stays: archiving must survive a Secret's deletion.
    """
    lines = []
    for line in configuration.split("\n"):
        option = line.partition("=")[0]
        name = S3_KEYS.get(option) or AZURE_KEYS.get(option)
        value = mounted(name) if name else ""
        lines.append(f"{option}={value}" if value.strip() else line)
    return "\n".join(lines)
