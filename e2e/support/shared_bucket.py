"""A bucket for another deployment, on the S3 server of the test platform's backup repository."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from e2e.support.kubectl import Kubectl
from ha.backup.repository_config import store_keys

BUCKET, CREDENTIALS = "shared", "bucket-keys"
BUCKET_FOLDER = f"/var/lib/postgresql/store/{BUCKET}"
IN_REPOSITORY = "exec", "backup-0", "--"


@contextmanager
def shared_bucket(kubectl: Kubectl) -> Iterator[tuple[str, ...]]:
    """Yield the settings that select the bucket, and delete its files on exit."""
    repository = json.loads(kubectl.get("configmap", "ha")["data"]["ha.json"]).get("backup", {})
    if repository.get("kind") != "volume":
        pytest.skip("this cluster has no backup volume; `make up` creates one that has")
    try:
        yield (
            "backup.kind=s3",
            f"backup.bucket={BUCKET}",
            f"backup.credentials={CREDENTIALS}",
            f"backup.endpoint={repository['host']}:{repository['port']}",
        )
    finally:
        kubectl(*IN_REPOSITORY, "rm", "-rf", BUCKET_FOLDER)


def create_credentials(kubectl: Kubectl, in_namespace: Callable[..., str]) -> None:
    """Create the Secret with the bucket's keys. in_namespace: kubectl for the other deployment's namespace."""
    keys = store_keys(kubectl.secret("kube-flask-backup")["password"])
    values = {
        "access-key-id": keys.name,
        "secret-access-key": keys.secret,
        "ca.crt": kubectl(*IN_REPOSITORY, "cat", "/etc/kube-flask/tls/ca.crt"),
    }
    literals = (f"--from-literal={key}={value}" for key, value in values.items())
    in_namespace("create", "secret", "generic", CREDENTIALS, *literals)
