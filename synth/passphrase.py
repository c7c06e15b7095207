"""The name of the backup passphrase's Secret, and the reminder to save it, which ends each way of installing."""

from synth.settings import Settings

__all__ = ["reminder", "secret_name"]


def secret_name(settings: Settings) -> str:
    """Return the name of the Secret with the passphrase that encrypts the backups."""
    return f"{settings.secret}-backup"


def reminder(kubectl: str, secret: str) -> str:
    """Return the reminder with its command. `kubectl` has the options that select the cluster and the namespace.

    The command prints the passphrase instead of writing a file, because the current folder is usually in Git.
    """
    return (
        "Save the backup passphrase outside the cluster. No backup can be restored without it:\n"
        f"  {kubectl} get secret {secret} -o jsonpath='{{.data.password}}' | base64 -d; echo\n"
        "To recover from a lost cluster, you also need backups in a bucket, its keys, and my.yaml."
    )
