"""Disk faults are healed from what the nodes report, without the run that injected them."""

from dataclasses import replace

from chaos.faults.tests.fakes import FakeCluster, pod
from kube_flask.chaos.faults.disks import heal_disks


class Scheduled(FakeCluster):
    """The successor of a deleted pod stays Pending only while its node is cordoned."""

    def delete_pod(self, name: str, grace_s: int | None = None) -> None:
        super().delete_pod(name, grace_s)
        assert self.cordoned == {"w1"}
        self.pods_there = [replace(self.pod(name), node="")]


def healed(state: str) -> tuple[list[str], list[str]]:
    cluster = Scheduled({"w1": "running"}, [pod("postgres-0", "w1")], printed=[f"postgres-0 {state}"])
    done = heal_disks(cluster.control())
    assert cluster.cordoned == set()
    return done, cluster.did[1:]


def test_a_working_disk_is_left_alone() -> None:
    assert healed("ok") == ([], [])


def test_a_slow_stalled_or_full_disk_is_healed_under_the_running_instance() -> None:
    assert healed("impaired")[1] == [f"w1: {undo} postgres-0" for undo in ("thaw", "unthrottle", "unfill")]


def test_a_failed_disk_is_mounted_again_after_its_pod_has_left() -> None:
    done, did = healed("failed")
    assert did[3:] == ["delete postgres-0 1", "w1: remount postgres-0"]
    assert done == ["The disk of postgres-0 works again."]
