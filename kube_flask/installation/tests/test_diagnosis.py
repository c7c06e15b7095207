"""Why pods do not start, and which command corrects it."""

import pytest

from kube_flask.installation.diagnosis import diagnose
from kube_flask.installation.installation import HELM_RELEASE

APPLY = " && kubectl apply --server-side -f dist"


def thing(kind, name, spec, status, *, component="postgres", owner="", labels=None, **metadata):
    labels = {
        "app.kubernetes.io/name": component,
        "app.kubernetes.io/part-of": "kube-flask",
        **(labels or {}),
    }
    metadata |= {"name": name, "uid": name, "labels": labels, "generation": 2}
    metadata["ownerReferences"] = [{"name": owner}] if owner else []
    return {"kind": kind, "metadata": metadata, "spec": spec, "status": status}


def stateful_set(replicas=3, observed=2):
    status = {"updateRevision": "new", "observedGeneration": observed, "replicas": replicas}
    return thing("StatefulSet", "postgres", {"replicas": 3}, status)


def pod(name, status, revision="new", owner="postgres"):
    spec, labels = {"containers": [{"name": "main"}]}, {"controller-revision-hash": revision}
    return thing("Pod", name, spec, status, owner=owner, labels=labels)


def waiting(reason, phase="Pending", container="main"):
    status = {"name": container, "image": "wrong/postgres:1", "state": {"waiting": {"reason": reason}}}
    return {"phase": phase, "containerStatuses": [status]}


def claim(name, volume=""):
    return thing("PersistentVolumeClaim", name, {"volumeName": volume}, {})


def job(name, day, outcome):
    status = {"conditions": [{"type": outcome, "status": "True"}]}
    return thing("Job", name, {}, status, component="migrate", creationTimestamp=f"2030-01-0{day}")


def event(about, reason, message="the reason"):
    return {"involvedObject": {"uid": about}, "reason": reason, "message": message}


def injected(status):
    """Return an outdated instance's pod whose first container a webhook has added."""
    return pod("p-0", status, "old") | {"spec": {"containers": [{"name": "shipper"}, {"name": "postgres"}]}}


def deployment(is_failing):
    condition = {"type": "ReplicaFailure", "status": str(is_failing), "message": "denied"}
    return thing("Deployment", "pgpool", {}, {"conditions": [condition]})


def new_job(**status):
    return thing("Job", "m-1", {}, status, creationTimestamp="2030-01-01")


SET, RUNNING, NO_IMAGE = stateful_set(), {"phase": "Running"}, waiting("ImagePullBackOff")
NO_NODE = {
    "phase": "Pending",
    "conditions": [{"type": "PodScheduled", "reason": "Unschedulable", "message": "Insufficient cpu"}],
}
NO_CLASS = event("data-0", "ProvisioningFailed", "gp3 not found")
CASES = {
    "healthy": ([SET, pod("p-0", RUNNING), claim("data-0", "pv")], [NO_CLASS], None),
    "a rollout of running pods": (
        [SET, pod("p-0", RUNNING, "old"), pod("p-2", {"phase": "Pending"})],
        [],
        None,
    ),
    "a failing sidecar": ([SET, pod("p-0", waiting("CrashLoopBackOff", "Running", "side"), "old")], [], None),
    "wrong registry": (
        [SET, pod("p-0", NO_IMAGE), pod("p-1", waiting("ErrImagePull"))],
        [],
        ("p-0, p-1: cannot pull wrong/postgres:1", ""),
    ),
    "wrong requests": (
        [SET, pod("p-0", NO_NODE), claim("data-0")],
        [event("data-0", "WaitForPodScheduled")],
        ("p-0: no node fits: Insufficient cpu", ""),
    ),
    "corrected, before 1.37": (
        [SET, pod("p-0", NO_IMAGE, "old"), pod("p-1", NO_NODE, "old"), pod("p-2", RUNNING)],
        [],
        ("previous settings", "kubectl -n db delete pod p-0 p-1"),
    ),
    "corrected after crashes": (
        [SET, pod("p-0", waiting("CrashLoopBackOff", "Running"), "old")],
        [],
        ("previous settings", "kubectl -n db delete pod p-0"),
    ),
    "the controller is behind": (
        [stateful_set(observed=1), pod("p-0", NO_IMAGE, "old")],
        [],
        ("cannot pull", ""),
    ),
    "wrong storage class": (
        [SET, pod("p-0", NO_NODE), claim("data-0"), claim("data-1")],
        [NO_CLASS],
        (
            "gp3 not found",
            "kubectl -n db delete statefulsets,jobs -l "
            f"'app.kubernetes.io/part-of=kube-flask,app.kubernetes.io/name in (postgres,create-secret)'{APPLY}",
        ),
    ),
    "another instance has a volume": (
        [SET, pod("p-0", NO_NODE), claim("data-0"), claim("data-1", "pv")],
        [NO_CLASS],
        ("no node fits", ""),
    ),
    "over a quota": (
        [stateful_set(replicas=0)],
        [event("postgres", "FailedCreate", "exceeded quota")],
        ("postgres: exceeded quota", ""),
    ),
    "a refused pooler pod": ([SET, deployment(True)], [], ("pgpool: denied", "")),
    "a refused Job": ([SET, new_job()], [event("m-1", "FailedCreate", "denied")], ("m-1: denied", "")),
    "refusals that are over": (
        [SET, deployment(False), new_job(active=1)],
        [event("m-1", "FailedCreate"), event("postgres", "FailedCreate")],
        None,
    ),
    "a failing sidecar that comes first": (
        [SET, injected(waiting("CrashLoopBackOff", "Running", "shipper"))],
        [],
        None,
    ),
    "PostgreSQL fails behind a sidecar": (
        [SET, injected(waiting("CrashLoopBackOff", "Running", "postgres"))],
        [],
        ("previous settings", "kubectl -n db delete pod p-0"),
    ),
    "an injected init container fails": (
        [
            SET,
            pod(
                "p-0",
                {
                    "phase": "Pending",
                    "initContainerStatuses": waiting("ErrImagePull", container="vault")["containerStatuses"],
                },
            ),
        ],
        [],
        ("ErrImagePull of the init container vault", ""),
    ),
    "a Job gave up": (
        [SET, job("m-1", 1, "Failed")],
        [],
        ("given up", f"kubectl -n db delete job m-1{APPLY}"),
    ),
    "settings that were taken back": ([SET, job("m-1", 1, "Complete"), job("m-2", 2, "Failed")], [], None),
    "a Job of former settings": (
        [SET, job("m-2", 2, "Running"), job("m-1", 1, "Failed"), pod("m-1-x", NO_IMAGE, owner="m-1")],
        [],
        None,
    ),
}


@pytest.mark.parametrize(("objects", "events", "expected"), CASES.values(), ids=CASES)
def test_the_cause_and_the_command(objects, events, expected):
    problems = diagnose(objects, events, "kubectl", "db")
    if expected is None:
        assert problems == []
    else:
        [problem] = problems
        assert expected[0] in problem.what
        assert problem.command == expected[1]


@pytest.mark.parametrize("case", ["wrong storage class", "a Job gave up"])
def test_a_helm_release_gets_no_kubectl_apply(case):
    (_, *others), events, (_, command) = CASES[case]
    released = SET | {"metadata": SET["metadata"] | {"annotations": {HELM_RELEASE: "db"}}}
    [problem] = diagnose([released, *others], events, "kubectl", "db")
    assert problem.command == command.removesuffix(APPLY)
    assert problem.remedy.endswith("followed by helm upgrade")


@pytest.mark.parametrize(("component", "is_note"), [("restore-test", True), ("pgpool", False)])
def test_only_the_restore_test_may_wait_for_capacity(component, is_note):
    created = {"component": component, "owner": "weekly", "creationTimestamp": "2030-01-01"}
    pending = thing("Pod", "p", {"containers": [{"name": "main"}]}, NO_NODE, **created)
    refused = thing("Job", "j", {}, {}, **created)
    for why, notes in (("exceeded quota: q", [is_note] * 2), ("denied by a policy", [False, is_note])):
        found = diagnose([refused, pending], [event("j", "FailedCreate", why)], "kubectl", "db")
        assert [one.is_note for one in found] == notes
