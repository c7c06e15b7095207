"""disks.sh on a real loop device, with directories in place of the cgroups."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.faults.tests.conftest import LocalShell, sh
from kube_flask.chaos.faults.control import FaultError
from kube_flask.chaos.faults.disks import SCRIPT

NEEDED = ("losetup", "mkfs.ext4", "fsfreeze", "findmnt", "flock", "perl")
pytestmark = pytest.mark.skipif(
    not os.access("/dev/loop-control", os.W_OK) or not all(map(shutil.which, NEEDED)),
    reason=f"needs loop devices and {', '.join(NEEDED)}",
)


@dataclass
class Node:
    root: Path

    @property
    def volume(self) -> Path:
        return self.root / "volume"

    def do(self, action: str, *arguments: str) -> list[str]:
        places = [f"CHAOS_{name.upper()}={self.root / name}" for name in ("disks", "cgroups", "fstab")]
        return sh(SCRIPT, action, "postgres-0", *arguments, shell=LocalShell("env", *places))


@pytest.fixture
def plain(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    node.volume.mkdir()
    node.volume.chmod(0o777)
    (node.volume / "old").write_text("old")
    return node


@pytest.fixture
def node(plain: Node) -> Iterator[Node]:
    try:
        plain.do("attach", str(plain.volume), "16M")
        yield plain
    finally:
        plain.do("detach")


def test_the_data_moves_onto_the_loop_device_and_back(node: Node) -> None:
    assert (node.volume.is_mount(), node.do("list")) == (True, ["postgres-0 ok"])
    (node.volume / "new").write_text("new")
    node.do("detach")
    assert {path.name: path.read_text() for path in node.volume.iterdir()} == {"old": "old", "new": "new"}
    assert (node.volume.is_mount(), node.volume.stat().st_mode & 0o777) == (False, 0o777)
    assert (node.do("list"), (node.root / "fstab").read_text()) == ([], "")


@pytest.mark.parametrize("action", ["freeze", "shut_down", "throttle", "fill"])
def test_a_fault_refuses_a_volume_that_is_not_on_our_loop_device(plain: Node, action: str) -> None:
    # Mount a tmpfs, so that a broken guard cannot hit this machine's own file system.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", plain.volume], check=True)
    try:
        (plain.root / "disks").mkdir()
        (plain.root / "disks/postgres-0.img").touch()
        (plain.root / "disks/postgres-0.folder").write_text(str(plain.volume))
        with pytest.raises(FaultError, match="not on a loop device of the chaos suite"):
            plain.do(action)
    finally:
        subprocess.run(["umount", plain.volume], check=True)


def test_a_shutdown_fails_writes_and_loses_what_was_not_flushed(node: Node) -> None:
    with (node.volume / "old").open("w") as file:
        file.write("flushed")
        file.flush()
        os.fsync(file.fileno())
        file.write(" and not flushed")
    node.do("shut_down")
    with pytest.raises(OSError, match="Input/output error"):
        (node.volume / "new").write_text("new")
    assert node.do("list") == ["postgres-0 failed"]
    node.do("remount")
    assert ((node.volume / "old").read_text(), node.do("list")) == ("flushed", ["postgres-0 ok"])


def test_writes_wait_until_the_disk_is_thawed(node: Node) -> None:
    node.do("freeze", "second")
    writer = subprocess.Popen(["touch", node.volume / "new"])
    try:
        node.do("thaw", "first")
        with pytest.raises(subprocess.TimeoutExpired):
            writer.wait(0.2)
        assert node.do("list") == ["postgres-0 impaired"]
    finally:
        node.do("thaw")
    node.do("thaw", "second")
    assert (writer.wait(20), node.do("list")) == (0, ["postgres-0 ok"])


def test_a_filled_volume_has_no_space_until_it_is_healed(node: Node) -> None:
    node.do("fill")
    with pytest.raises(OSError, match="No space left"):
        (node.volume / "new").write_bytes(bytes(1 << 20))
    assert node.do("list") == ["postgres-0 impaired"]
    node.do("unfill")
    (node.volume / "new").write_bytes(bytes(1 << 20))
    assert node.do("list") == ["postgres-0 ok"]


V1 = ("blkio.throttle.write_bps_device", "blkio.throttle.write_iops_device")


@pytest.mark.parametrize(
    ("group", "files", "limited", "healed"),
    [
        ("blkio/kubepods/abc", V1, ["1000", "120"], ["0", "0"]),
        ("kubepods.slice/cri-abc.scope", ("io.max",), ["wbps=1000 wiops=120"], ["wbps=max wiops=max"]),
    ],
)
def test_the_limit_names_only_our_device(
    node: Node, group: str, files: tuple[str, ...], limited: list[str], healed: list[str]
) -> None:
    paths = [node.root / "cgroups" / group / name for name in files]
    paths[0].parent.mkdir(parents=True)
    for path in paths:
        path.touch()
    device = f"7:{os.minor(node.volume.stat().st_dev)}"
    node.do("throttle", "abc", "1000", "120")
    assert [path.read_text() for path in paths] == [f"{device} {limit}\n" for limit in limited]
    node.do("unthrottle")
    assert [path.read_text() for path in paths] == [f"{device} {limit}\n" for limit in healed]


def test_an_outdated_image_never_replaces_newer_data(node: Node) -> None:
    subprocess.run(["umount", node.volume], check=True)
    assert list(node.volume.iterdir()) == []
    (node.volume / "cloned").touch()
    node.do("detach")
    assert [path.name for path in node.volume.iterdir()] == ["cloned"]
