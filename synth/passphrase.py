"""The name of the backup passphrase's Secret, and the reminder to save it, which ends each way of installing."""

from synth.settings import Settings

__all__ = ["SAVE", "command", "reminder", "secret_name"]

SAVE = "Save the backup passphrase outside the cluster. No backup can be restored without it:"


def secret_name(settings: Settings) -> str:
    """Return the name of the Secret with the passphrase that encrypts the backups."""
    return f"{settings.secret}-backup"


def command(kubectl: str, secret: str) -> str:
    """Return the command that prints the passphrase. `kubectl` has the options that select cluster and namespace.

    The command writes no file, because the current folder is usually in Git. Its parentheses let a user redirect it.
    """
    return f"{kubectl} get secret {secret} -o jsonpath='{{.data.password}}' | (base64 -d; echo)"


def reminder(kubectl: str, secret: str) -> str:
    """Return the reminder with its command."""
    return (
        f"{SAVE}\n  {command(kubectl, secret)}\n"
        "To recover from a lost cluster, you also need backups in a bucket, its keys, and my.yaml."
    )
