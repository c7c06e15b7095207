"""Runs SeaweedFS from conda-forge as an S3 server, in a container that outlives the kind cluster."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from e2e.support.conda_programs import conda_programs
from e2e.support.waiting import eventually
from ha.net import x509
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["Bucket", "seaweedfs"]

BUCKET, PORT = "backups", 8333
SERVER = (
    "/weed server -dir=/var/tmp -ip=127.0.0.1 -master.volumeSizeLimitMB=256 -volume.max=32 -s3 -s3.ip.bind=0.0.0.0"
    " -s3.config=/s3/users.json -s3.cert.file=/s3/tls.crt -s3.key.file=/s3/tls.key > /proc/1/fd/1 2>&1"
)
CREATE_BUCKET = (
    f"printf 's3.bucket.create -name {BUCKET}\\ns3.bucket.list\\n' | /weed shell -master=127.0.0.1:9333"
)


@dataclass(frozen=True)
class Bucket:
    """A bucket. `credentials` has the keys of the Secret that the setting `backup.credentials` names."""

    name: str
    endpoint: str
    credentials: dict[str, str]


def _configure(folder: Path, address: str) -> dict[str, str]:
    """Write the server's certificate and its only user, and return that user's credentials."""
    now, life = datetime.now(UTC), timedelta(days=1)
    ca = x509.new_ca("seaweedfs", now, life)
    pair, key, secret = x509.leaf([address], now, life, ca), secrets.token_hex(8), secrets.token_hex(16)
    user = {
        "name": "backups",
        "credentials": [{"accessKey": key, "secretKey": secret}],
        "actions": [f"{action}:{BUCKET}" for action in ("Read", "Write", "List")],
    }
    folder.mkdir()
    (folder / "users.json").write_text(json.dumps({"identities": [user]}))
    (folder / "tls.crt").write_text(pair.certificate_pem)
    (folder / "tls.key").write_text(pair.key_pem)
    return {"access-key-id": key, "secret-access-key": secret, "ca.crt": ca.certificate_pem}


@contextmanager
def seaweedfs(settings: Settings, shell: Shell, image: str, network: str, folder: Path) -> Iterator[Bucket]:
    """Serve an empty bucket over HTTPS on a Docker network. `image` is any image with a shell."""
    name = f"seaweedfs-{secrets.token_hex(4)}"
    # The program is statically linked.
    program = conda_programs(settings, "seaweedfs", "--no-deps", "seaweedfs") / "weed"
    # SeaweedFS 4.18 can keep both cores busy while it is idle.
    options = f"--name={name}", f"--network={network}", "--cpus=0.5", "--user=0", "--entrypoint=sleep"
    try:
        shell.run(["docker", "run", "--detach", *options, f"--volume={program}:/weed:ro", image, "infinity"])
        addresses = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        address = shell.require_output(["docker", "inspect", addresses, name]).strip()
        credentials = _configure(folder / "s3", address)
        shell.run(["docker", "cp", folder / "s3", f"{name}:/s3"])
        shell.run(["docker", "exec", "--detach", name, "sh", "-c", SERVER])
        eventually(
            lambda: shell.try_output(["docker", "exec", name, "sh", "-c", CREATE_BUCKET]) or "",
            lambda listed: f"{BUCKET}\tsize" in listed,
            within=DEADLINES.healthy,
        )
        yield Bucket(BUCKET, f"{address}:{PORT}", credentials)
    finally:
        shell.try_output(["docker", "logs", name])
        shell.try_output(["docker", "rm", "--force", name])
