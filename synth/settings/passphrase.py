"""The command that prints a backup passphrase, for an installation that must save its generated one."""

__all__ = ["SAVE", "command", "reminder"]

SAVE = "Save its passphrase outside the cluster:"


def command(kubectl: str, secret: str) -> str:
    """Return the command that prints the passphrase. `kubectl` has the options that select cluster and namespace.

    The command writes no file, because the current folder is usually in Git. Its parentheses let a user redirect it.
    """
    return f"{kubectl} get secret {secret} -o jsonpath='{{.data.password}}' | (base64 -d; echo)"


def reminder(kubectl: str, secret: str) -> str:
    """Return the request to save a passphrase that exists only in the cluster, with its command."""
    return f"{SAVE} {command(kubectl, secret)}"
