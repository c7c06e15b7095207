"""Containers of the image with a pod's read-only root and mounts. They run this checkout, and share a repository."""

import json
import secrets
import subprocess
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from ha.backup.partial.request import Request
from ha.base.tests.test_settings import RAW, backup_settings
from ha.tests.image_programs import newest_image

LINEAGE = "20261218-210405-3f9c"
WRITABLE = "/var/lib/postgresql", "/run/postgresql", "/tmp"
LIMIT_S = 300


@dataclass(frozen=True)
class Pod:
    container: str

    def run(self, *command, given=b""):
        """Return a command's output. Raises RuntimeError with its last lines on stderr."""
        line = ["docker", "exec", "--interactive", self.container, *command]
        done = subprocess.run(line, input=given, capture_output=True, timeout=LIMIT_S, check=False)
        if done.returncode:
            raise RuntimeError("\n".join(done.stderr.decode().strip().splitlines()[-3:]))
        return done.stdout

    def steps(self, *names):
        """Run functions of pod_steps.py."""
        self.run("python3", "-m", "ha.backup.tests.pod_steps", *names)

    def psql(self, script):
        """Run a script as the superuser, at first in the database `postgres`, and return its lines."""
        return self.run("psql", "-XAtq", "--set=ON_ERROR_STOP=1", given=script.encode()).decode().splitlines()

    def partial_restore(self, step, given=b"", **request):
        """Run a step of `kube-flask restore`."""
        text = json.dumps(asdict(Request("run1", lineage=LINEAGE, **request)))
        return self.run("python3", "-m", "ha.commands.partial_restore", step, text, given=given)


def _docker(*arguments):
    return subprocess.run(
        ["docker", *arguments], check=True, stdout=subprocess.PIPE, text=True
    ).stdout.strip()


@contextmanager
def pod(folder, name, *more_mounts, size="50%"):
    """Run a container without a network. Those with the same `folder` have the same settings and repository."""
    backup = asdict(backup_settings("volume", host="unused", bucket="unused", region="unused"))
    alone = {**RAW, "members": RAW["members"][:1], "sync_standbys": 0, "backup": backup}
    for path, text in {
        "config/ha.json": json.dumps(alone),
        "backup/password": "a",
        "repository/x": "",
    }.items():
        (folder / path).parent.mkdir(exist_ok=True)
        (folder / path).write_text(text)
    folder.chmod(0o755)
    (folder / "repository").chmod(0o777)
    options = [
        *("--detach", "--rm", "--read-only", "--network=none", "--init", "--entrypoint=sleep"),
        *(f"--tmpfs={path}:uid=999,gid=999,size={size}" for path in (*WRITABLE, *more_mounts)),
        f"--volume={Path(__file__).parents[2]}:/opt/kube-flask/src/ha:ro",
        f"--volume={folder}:/etc/kube-flask",
        "--env=PGBACKREST_REPO1_TYPE=posix",
        "--env=PGBACKREST_REPO1_PATH=/etc/kube-flask/repository",
        f"--env=POD_NAME={name}",
        f"--name=restore-pod-{secrets.token_hex(4)}",
    ]
    container = _docker("run", *options, newest_image("postgres"), "3600")
    try:
        yield Pod(container)
    finally:
        _docker("rm", "--force", container)
