"""Derive pgBackRest's configuration from the settings, and from the Secrets with the passphrase and the credentials."""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from ha.backup.s3.signature import Keys
from ha.base.atomic_file import put
from ha.base.credentials import decoded
from ha.base.settings import Settings, SettingsError
from ha.net.tls import openssl_ca_file
from ha.postgres.sessions.platform_sessions import HOME

__all__ = [
    "FOLDER",
    "MOUNTED",
    "PASSPHRASE",
    "SAVED_PASSPHRASE",
    "UNKNOWN",
    "Repository",
    "configuration",
    "passphrase",
    "repository_of",
    "repository_path",
    "save_passphrase",
    "store_keys",
    "with_current_credentials",
]

MOUNTED = Path("/etc/kube-flask/backup")
"""Where the pod's manifest mounts the passphrase and the credentials of the backup repository."""
PUBLIC_CAS = "/etc/ssl/certs"
"""The folder of the public CA certificates, which Debian's package ca-certificates installs."""
PASSPHRASE = "password"
FOLDER = "pgbackrest"
"""pgBackRest's folder inside the run folder."""
SAVED_PASSPHRASE = "backup-passphrase"
"""The file in the run folder, which is in memory, from which `ha secrets recover` takes the passphrase."""
SILENT_S = 20
"""pgBackRest's io-timeout. It retries a request, the TLS handshake and the connection, each at least twice."""
S3_KEYS = {"repo1-s3-key": "access-key-id", "repo1-s3-key-secret": "secret-access-key"}
AZURE_KEYS = {"repo1-azure-account": "account", "repo1-azure-key": "key"}
"""pgBackRest's options, each with its key in the Secret of `backup.credentials`."""
KEY_FILES = {"s3": "access-key-id", "gcs": "key.json", "azure": "key"}
"""For each kind of bucket, the file that shows that this Secret has keys."""
AZURE, GCS = "blob.core.windows.net", "storage.googleapis.com"
"""The endpoints that pgBackRest uses by default."""
CA_OPTIONS = ("repo1-storage-ca-file", "repo1-storage-ca-path")


class Repository(NamedTuple):
    """Where pgBackRest has looked for the backups, for error messages. Without keys, it uses a workload identity."""

    kind: str = ""
    bucket: str = ""
    endpoint: str = ""
    has_keys: bool = True

    def __str__(self) -> str:
        # `kube-flask deploy` recognizes an error of the repository by the text up to the parenthesis.
        name = {"volume": "volume", "azure": f"container {self.bucket}"}.get(
            self.kind, f"bucket {self.bucket}"
        )
        return "the backup repository" + (f" ({name} at {self.endpoint})" if self.kind else "")


UNKNOWN = Repository()


def store_keys(passphrase: str) -> Keys:
    """Derive the built-in S3 server's access keys from the passphrase, so that the passphrase is never sent."""
    return Keys(
        "kube-flask", hmac.new(passphrase.encode(), b"the keys of the store", hashlib.sha256).hexdigest()
    )


def passphrase(settings: Settings, mounted: Path = MOUNTED) -> str:
    """Return the passphrase that all backups are encrypted with. Raises SettingsError."""
    if not (text := _value(settings, mounted, PASSPHRASE)).strip():
        raise SettingsError(
            f"{_configured(settings)} has no passphrase: {_secret_with(settings, PASSPHRASE)} must exist, and have the "
            f"key {PASSPHRASE}; backups that were encrypted with another passphrase cannot be read"
        )
    return text


def save_passphrase(run_folder: Path, mounted: Path = MOUNTED) -> None:
    """Copy the passphrase, because the kubelet removes the mounted file if its Secret is deleted."""
    try:
        saved, text = run_folder / SAVED_PASSPHRASE, decoded(PASSPHRASE, (mounted / PASSPHRASE).read_bytes())
    except (FileNotFoundError, SettingsError):
        return
    if text.strip() and not (saved.exists() and saved.read_bytes() == text.encode()):
        put(saved, text)


def _value(settings: Settings, mounted: Path, name: str) -> str:
    try:
        return decoded(name, (mounted / name).read_bytes())
    except FileNotFoundError:
        return ""
    except SettingsError as error:
        remedy = f"put one line of text as {name} into {_secret_with(settings, name)}"
        raise SettingsError(f"{_configured(settings)} has an invalid key: {remedy} [{error}]") from None


def _secret_with(settings: Settings, name: str) -> str:
    """Say which Secret has this key. The pod sees both Secrets in one folder, without their names."""
    if name != PASSPHRASE:
        return "the Secret of backup.credentials"
    return (
        "the Secret of backup.passphrase_secret" if settings.backup.kind in KEY_FILES else "the backup Secret"
    )


def _configured(settings: Settings) -> Repository:
    backup = settings.backup
    return Repository(backup.kind, backup.bucket, {"gcs": GCS, "azure": AZURE}.get(backup.kind, backup.host))


def repository_path(settings: Settings) -> str:
    """Return the repository's folder in the bucket."""
    return settings.backup.path or f"/{settings.cluster}"


def configuration(settings: Settings, lineage: str, mounted: Path = MOUNTED) -> str:
    """Return the text of pgbackrest.conf; every lineage is a stanza of its own. Raises SettingsError."""
    secret = passphrase(settings, mounted)
    everywhere = {
        "repo1-path": repository_path(settings),
        "repo1-cipher-type": "aes-256-cbc",
        "repo1-cipher-pass": secret,
        # Bundle small files, and store only the changed blocks of large ones.
        "repo1-bundle": "y",
        "repo1-block": "y",
        **_store(settings, secret, mounted),
        **_trusted_cas(settings, mounted),
        "compress-type": "zst",
        "io-timeout": str(SILENT_S),
        "lock-path": str(settings.run / FOLDER),
        "log-level-file": "off",
        "log-level-console": "off",
        "log-level-stderr": "error",
    }
    server = {
        "pg1-path": str(settings.volume / "pgdata"),
        "pg1-socket-path": str(settings.run),
        "pg1-port": str(settings.port),
        "pg1-user": "postgres",
        "pg1-database": HOME,
    }
    sections = {"global": everywhere} | ({lineage: server} if lineage else {})
    return "\n".join(_section(name, options) for name, options in sections.items())


def with_current_credentials(text: str, settings: Settings, mounted: Path) -> str:
    """Return a configuration with the bucket's keys and CA that are mounted now. Raises SettingsError.

    Teams replace them while the pods run. Keys that have vanished stay, so that archiving survives a Secret's deletion.
    """
    if settings.backup.kind not in KEY_FILES:
        return text
    _, blank, rest = text.partition("\n\n")
    before = _global_options(text)
    options = {option: value for option, value in before.items() if option not in CA_OPTIONS}
    if (mounted / KEY_FILES[settings.backup.kind]).exists():
        store = _store(settings, "", mounted)
        if "repo1-s3-key-type" not in store:
            options.pop("repo1-s3-key-type", None)
            options |= store
    options |= _trusted_cas(settings, mounted)
    return text if options == before else _section("global", options) + (blank and f"\n{rest}")


def _global_options(text: str) -> dict[str, str]:
    lines = text.partition("\n\n")[0].split("\n")[1:]
    return {option: value for option, _, value in (line.partition("=") for line in lines if line)}


def repository_of(command: Sequence[str]) -> Repository:
    """Return the repository in the configuration file of a pgBackRest command, or UNKNOWN."""
    try:
        [config] = (word.removeprefix("--config=") for word in command if word.startswith("--config="))
        options = _global_options(Path(config).read_text())
        match options["repo1-type"]:
            case "gcs":
                has_keys = options["repo1-gcs-key-type"] == "service"
                return Repository("gcs", options["repo1-gcs-bucket"], GCS, has_keys)
            case "azure":
                endpoint = f"{options['repo1-azure-account']}.{AZURE}"
                return Repository("azure", options["repo1-azure-container"], endpoint)
        secret = options.get("repo1-s3-key-secret")
        kind = "volume" if secret == store_keys(options["repo1-cipher-pass"]).secret else "s3"
        endpoint = f"{options['repo1-s3-endpoint']}:{options['repo1-storage-port']}".removesuffix(":443")
        return Repository(kind, options["repo1-s3-bucket"], endpoint, secret is not None)
    except (OSError, KeyError, ValueError):
        return UNKNOWN


def _section(name: str, options: Mapping[str, str]) -> str:
    return "".join([f"[{name}]\n", *(f"{option}={value}\n" for option, value in options.items())])


def _store(settings: Settings, secret: str, mounted: Path) -> dict[str, str]:
    backup = settings.backup
    match backup.kind:
        case "gcs":
            key = mounted / "key.json"
            named = {"repo1-gcs-key-type": "service", "repo1-gcs-key": str(key)} if key.exists() else {}
            return {
                "repo1-type": "gcs",
                "repo1-gcs-bucket": backup.bucket,
                "repo1-gcs-key-type": "auto",
                **named,
            }
        case "azure":
            return {
                "repo1-type": "azure",
                "repo1-azure-container": backup.bucket,
                **{option: _needed(settings, mounted, name) for option, name in AZURE_KEYS.items()},
            }
    store = {
        "repo1-type": "s3",
        "repo1-s3-bucket": backup.bucket,
        "repo1-s3-endpoint": backup.host,
        "repo1-storage-port": str(backup.port),
        "repo1-s3-region": backup.region,
        # Amazon wants the bucket in the host name, and most other S3 servers want it in the path.
        "repo1-s3-uri-style": "host" if backup.host.endswith(".amazonaws.com") else "path",
    }
    if backup.kind == "volume":
        keys = store_keys(secret)
        return {**store, "repo1-s3-key": keys.name, "repo1-s3-key-secret": keys.secret}
    if not _value(settings, mounted, "access-key-id"):
        return {**store, "repo1-s3-key-type": "web-id"}
    return {**store, **{option: _needed(settings, mounted, name) for option, name in S3_KEYS.items()}}


def _trusted_cas(settings: Settings, mounted: Path) -> dict[str, str]:
    """Return the options that verify the repository's certificate. Without any, the public CAs are trusted."""
    if settings.backup.kind == "volume":
        if settings.store_is_ours:
            return {"repo1-storage-ca-file": str(openssl_ca_file(settings))}
        # Another kube-flask installation's repository has an unknown CA. Skip verification, as the data is encrypted.
        return {"repo1-storage-verify-tls": "n"}
    if not (own := mounted / "ca.crt").exists():
        return {}
    # A CA file alone would replace the public CAs, also for the cloud's token service.
    return {"repo1-storage-ca-file": str(own), "repo1-storage-ca-path": PUBLIC_CAS}


def _needed(settings: Settings, mounted: Path, name: str) -> str:
    if not (value := _value(settings, mounted, name)).strip():
        raise SettingsError(
            f"{_configured(settings)} lacks a key: {_secret_with(settings, name)} needs the key {name}"
        )
    return value
