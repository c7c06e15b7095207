"""When a claim may be deleted, and in which order the instances move."""

from dataclasses import replace

import pytest

from kube_flask.commands.grow.storage_class.decisions import (
    Instance,
    Observation,
    is_progressing,
    needed_size,
    next_action,
    refusal,
)

VOTER = {"lsn": "1/100", "whole": True, "memory": {"promise": 15}}
PRIMARY = VOTER | {"role": "primary", "state": "primary", "leads": 15, "started_with": 3, "confirming": 2}
STANDBY = VOTER | {"role": "standby", "following": 15, "streaming": True}


def instance(name, status, **more):
    return Instance(name, storage_class="old", size="10Gi", status=status, **more)


HEALTHY = Observation((instance("p0", PRIMARY), instance("p1", STANDBY), instance("p2", STANDBY)))
WITH_READER = Observation((*HEALTHY.instances, instance("r0", STANDBY, is_voting=False)))
STANDBY_SITE = Observation(tuple(instance(f"p{n}", {"site": {"role": "standby"}}) for n in range(3)))
MOVED = {"storage_class": "new"}


def changed(now, **changes):
    """Return the observation with other fields of some instances. A `status` is merged into the present one."""

    def change(one):
        fields = changes.get(one.name, {})
        return replace(one, **fields | {"status": {**one.status, **fields.get("status", {})}})

    return replace(now, instances=tuple(map(change, now.instances)))


def status(**fields):
    return {"status": fields}


def step(now, before=None):
    action = next_action(now, before or now, "new")
    return (
        action.why
        if action.kind == "wait"
        else f"{action.kind} {action.instance.name if action.instance else ''}"
    )


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        (HEALTHY, "delete-claim p2"),
        (WITH_READER, "delete-claim r0"),
        (changed(HEALTHY, p0=status(backup={"backlog": 3, "error": ""})), "delete-claim p2"),
        (changed(HEALTHY, p0=status(backup={"backlog": 0, "error": "a backup failed"})), "delete-claim p2"),
        (changed(HEALTHY, p2={"claim": "deleted"}), "delete-pod p2"),
        (changed(WITH_READER, p1={"claim": "deleted"}), "delete-pod p1"),
        (changed(HEALTHY, p2={"claim": "deleted", "pod": "terminating"}), "the pod p2 is terminating"),
        (changed(HEALTHY, p2={"claim": "missing", "pod": "missing"}), "the claim of p2 is missing"),
        (changed(HEALTHY, p2={"claim": "missing", "pod": "unscheduled"}), "delete-pod p2"),
        (
            changed(HEALTHY, p2=MOVED | {"claim": "unbound", "pod": "unscheduled"}),
            "the claim of p2 is unbound",
        ),
        # The way back from a class that has run out of volumes.
        (changed(HEALTHY, p2={"claim": "unbound", "pod": "unscheduled"}), "delete-claim p2"),
        (changed(HEALTHY, p2=MOVED), "delete-claim p1"),
        (changed(HEALTHY, p1=MOVED, p2=MOVED), "switchover p0"),
        # After a failover to a moved instance, no switchover is needed.
        (changed(HEALTHY, p0=MOVED, p2=MOVED), "delete-claim p1"),
        # A failover has promoted the instance whose claim was deleted.
        (changed(HEALTHY, p0={"claim": "deleted"}), "switchover p0"),
        (changed(HEALTHY, p0=MOVED, p1=MOVED, p2=MOVED | {"pod": "unready"}), "the pod p2 is unready"),
        (changed(HEALTHY, p0=MOVED, p1=MOVED, p2=MOVED), "finish "),
        (Observation((), ("the API server is down",)), "the API server is down"),
        (STANDBY_SITE, "0 instances are primary"),
    ],
)
def test_order_of_steps(now, expected):
    assert step(now) == expected


@pytest.mark.parametrize("claim", ["bound", "deleted"])
@pytest.mark.parametrize(
    ("now", "why"),
    [
        (replace(HEALTHY, problems=("a pooler is down",)), "a pooler is down"),
        (changed(HEALTHY, p1={"pod": "unready"}), "the pod p1 is unready"),
        (changed(HEALTHY, p0={"pod": "terminating"}), "the pod p0 is terminating"),
        (changed(HEALTHY, p1={"pod": "outdated"}), "a rollout has yet to restart p1"),
        (changed(HEALTHY, p1=MOVED | {"claim": "unbound"}), "the claim of p1 is unbound"),
        (changed(WITH_READER, r0=MOVED | {"pod": "unready"}), "the pod r0 is unready"),
        (changed(HEALTHY, p1=status(error="no answer")), "p1 reports no status"),
        (changed(HEALTHY, p0=status(role="stopped")), "0 instances are primary"),
        (changed(HEALTHY, p1=status(role="primary")), "2 instances are primary"),
        (changed(HEALTHY, p0=status(state="switching_over")), "the primary p0 is switching_over"),
        (changed(HEALTHY, p0=status(started_with=5)), "the number of voting instances is changing"),
        (changed(HEALTHY, p0=status(confirming=1)), "not all standbys acknowledge"),
        (changed(HEALTHY, p1=status(memory={"lost": "the file does not exist"})), "p1 cannot vote yet"),
        (changed(HEALTHY, p1=status(whole=False)), "p1 cannot vote yet"),
        (changed(HEALTHY, p0=status(suspect=["shop"])), "p0 has corrupt pages"),
        (changed(HEALTHY, p1=status(streaming=False)), "p1 does not stream from p0"),
        (changed(HEALTHY, p1=status(following=0)), "p1 does not stream from p0"),
        # An instance of an older epoch may have writes that `ha unlock` has given up.
        (changed(HEALTHY, p2=status(following=0)), "p2 does not stream from p0"),
        (changed(HEALTHY, p1=status(lsn="0/FFFFFFFF")), "p1 has less WAL than p2"),
        (changed(HEALTHY, p2=status(received=(1 << 32) + 0x101)), "p0 has less WAL than p2"),
        (
            changed(HEALTHY, p0={"slots": frozenset({"cdc"})}),
            "p1 has no copy yet of the replication slot cdc",
        ),
        (changed(HEALTHY, p1={"slots": None}), "the replication slots cannot be listed"),
        (changed(HEALTHY, p2={"set_aside": ("pgdata.before",)}), "p2 has set aside pgdata.before"),
        (changed(HEALTHY, p0=status(backup={"backlog": 1, "error": "403"})), "to be archived: 403"),
        (changed(HEALTHY, p0=status(backup={"backlog": 16, "error": ""})), "does not keep up"),
        (changed(HEALTHY, p2={"own_slots": ("cdc",)}), "p2 has the logical replication slot cdc without"),
        (changed(HEALTHY, p2={"slots": None}), "the replication slots cannot be listed"),
        (changed(HEALTHY, p2={"set_aside": None}), "the volume of p2 cannot be listed"),
        (Observation(HEALTHY.instances[::2]), "fewer than three voting instances"),
    ],
)
def test_a_volume_is_kept(now, why, claim):
    action = next_action(changed(now, p2={"claim": claim}), now, "new")
    assert action.kind == "wait"
    assert why in action.why


def test_of_two_deleted_claims_neither_loses_its_volume():
    assert (
        step(changed(HEALTHY, p1={"claim": "deleted"}, p2={"claim": "deleted"}))
        == "the claim of p1 is deleted"
    )


def test_the_others_must_have_what_the_instance_had_at_the_previous_observation():
    ahead = changed(HEALTHY, p0=status(lsn="1/300"), p1=status(lsn="1/100"), p2=status(lsn="1/200"))
    assert step(ahead, HEALTHY) == "delete-claim p2"
    assert step(ahead, ahead) == "p1 has less WAL than p2"
    assert next_action(HEALTHY, None, "new").kind == "wait"


def test_positions_from_before_a_failover_do_not_count():
    assert step(HEALTHY, changed(HEALTHY, p2=status(following=0))).startswith("checking")


def test_a_switchover_waits_until_each_standby_has_the_logical_slots():
    slot = {"slots": frozenset({"cdc"})}
    assert step(changed(HEALTHY, p0=slot, p1=MOVED, p2=MOVED | slot)).startswith("p1 has no copy yet")
    assert step(changed(HEALTHY, p0=slot, p1=MOVED | slot, p2=MOVED | slot)) == "switchover p0"


@pytest.mark.parametrize(
    ("now", "has_begun", "why"),
    [
        (HEALTHY, False, None),
        (Observation(WITH_READER.instances[::3]), False, "a single instance"),
        (STANDBY_SITE, True, "a standby site"),
        (changed(HEALTHY, **{f"p{n}": status(site={"role": "active"}) for n in range(3)}), False, None),
        (changed(HEALTHY, p2={"pod": "unready"}), False, "the cluster is not healthy: the pod p2"),
        (changed(HEALTHY, p0=status(backup={"backlog": 16})), False, "the cluster is not healthy: WAL"),
        (changed(HEALTHY, p2={"pod": "unready"}), True, None),
        (changed(HEALTHY, p2={"claim": "unbound", "pod": "unscheduled"}), False, None),
        (changed(HEALTHY, p0={"set_aside": ("pgdata.before",)}), True, "p0 has set aside"),
        (changed(WITH_READER, r0={"own_slots": ("cdc",)}), False, "r0 has the logical replication slot cdc"),
        (changed(HEALTHY, p0=MOVED | {"own_slots": ("cdc",)}), True, None),
        (changed(HEALTHY, p0=MOVED | {"set_aside": ("pgdata.before",)}), True, None),
    ],
)
def test_refusal(now, has_begun, why):
    found = refusal(now, "new", has_begun=has_begun)
    assert found.startswith(why) if why else found is None


def test_a_new_claim_is_as_large_as_the_largest_voting_one_and_its_own():
    now = changed(WITH_READER, p1={"size": "15Gi"}, r0={"size": "1Ti"})
    assert needed_size("10Gi", now.instances, "new", is_voting=True) == "15Gi"
    assert needed_size("20Gi", now.instances, "new", is_voting=True) == "20Gi"
    assert needed_size("10Gi", now.instances, "new", is_voting=False) == "1Ti"


def test_a_large_static_volume_of_a_moved_instance_does_not_enlarge_the_next_claim():
    now = changed(HEALTHY, p2=MOVED | {"size": "931Gi", "requested": "15Gi"})
    assert needed_size("10Gi", now.instances, "new", is_voting=True) == "15Gi"


@pytest.mark.parametrize(
    ("p2", "expected"),
    [
        ({"pod": "unready"} | status(state="resyncing"), True),
        ({"pod": "unready"} | status(lsn="2/0"), True),
        ({"pod": "unready"} | status(state="resyncing", action_error="no space"), False),
        ({"pod": "unready"}, False),
        (status(lsn="2/0"), False),
    ],
)
def test_only_a_copy_or_a_catch_up_extends_the_timeout(p2, expected):
    assert is_progressing(changed(HEALTHY, p2=p2), HEALTHY) is expected
