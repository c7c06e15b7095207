"""Nearly full volumes: a figure that the agents read for their own, and a small file system for the bucket."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from e2e.lifecycle import bucket, namespaces
from e2e.lifecycle.clock import publish
from ha.postgres.limits.disk_space import DiskSpace, disk_space_of

FILE = bucket.ROOT / "disk-space"
GIB = 1 << 30


def set_data_volumes(free_gib: int, size_gib: int) -> None:
    """Make all data volumes report this space."""
    publish(FILE, f"{free_gib * GIB} {size_gib * GIB}")


def of_folder(folder: Path) -> DiskSpace:
    """Replace the product's `disk_space_of`."""
    if folder.is_relative_to("/var/lib/postgresql") and FILE.exists():
        return DiskSpace(*map(int, FILE.read_text().split()))
    return disk_space_of(folder)


def mount_bucket() -> None:
    """Move the bucket to a file system of its own."""
    before = bucket.STORE.rename(bucket.ROOT / "store.before")
    bucket.STORE.mkdir()
    namespaces.mount("tmpfs", bucket.STORE, "tmpfs", "size=2g")
    subprocess.run(["cp", "--archive", f"{before}/.", bucket.STORE], check=True)
    shutil.rmtree(before)


def shrink_bucket(free: int) -> None:
    """Shrink the bucket's file system, so that at most this many bytes and a fifth of its size are left."""
    used = shutil.disk_usage(bucket.STORE).used
    size = used + min(free, used // 4)
    subprocess.run(["mount", "-o", f"remount,size={size}", bucket.STORE], check=True)
