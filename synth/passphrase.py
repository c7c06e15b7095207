"""The reminder to save the backup passphrase, which ends each way of installing."""

__all__ = ["reminder"]


def reminder(kubectl: str, secret: str) -> str:
    """Return the reminder with its command. `kubectl` has the options that select the cluster and the namespace.

    The command prints the passphrase instead of writing a file, because the current folder is usually in Git.
    """
    return (
        "Save the backup passphrase outside the cluster. No backup can be restored without it:\n"
        f"  {kubectl} get secret {secret} -o jsonpath='{{.data.password}}' | base64 -d; echo\n"
        "To recover from a lost cluster, you also need backups in a bucket, its keys, and my.yaml."
    )
