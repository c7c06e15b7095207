"""What `deploy` concludes from the API server's answers to a dry run of the pods."""

import pytest

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.deploy.admission import check, judge
from kube_flask.commands.deploy.objects import Key, by_key
from kube_flask.commands.deploy.tests.test_preflight import POSTGRES, WANTED
from kube_flask.installation.pod_dry_run import pod_of
from kube_flask.installation.rollout import unfinished

POOLERS = Key("Deployment", "pgpool", "kube-flask")
QUOTA = "exceeded quota: q, requested: {}, used: {}, limited: {}"
KYVERNO = 'admission webhook "validate.kyverno.svc-fail" denied the request: '


@pytest.mark.parametrize(
    ("answer", "remedy", "is_note"),
    [
        (f"{KYVERNO}The label `team` is required.", "pods.labels", False),
        (f"{KYVERNO}Unknown image registry.", "images.registry", False),
        (f"{KYVERNO}CPU and memory resource requests and limits are required.", "cpu_limit", False),
        ("container <postgres> has no cpu limit", "cpu_limit", False),
        ("failed quota: q: must specify limits.cpu for: postgres", "cpu_limit", False),
        ("maximum memory usage per Container is 1Gi, but limit is 2Gi", "LimitRange", False),
        ("no PriorityClass with name db was found", "pods.priority_class", False),
        ("unable to validate against any security context constraint: [provider", "OpenShift", False),
        (f"{KYVERNO}Liveness probes are required.", "patches", False),
        ('failed calling webhook "labels.example.org": connection refused', "repair that webhook", False),
        (QUOTA.format("limits.cpu=2", "limits.cpu=9", "limits.cpu=10"), "raise the ResourceQuota", True),
        (QUOTA.format("cpu=500m,memory=1Gi", "cpu=1,memory=0", "cpu=1,memory=1Gi"), "ResourceQuota", True),
        (QUOTA.format("cpu=500m,memory=1Gi", "cpu=1,memory=0", "cpu=1,memory=900Mi"), "ResourceQuota", False),
        (QUOTA.format("pods=1", "pods=0", "pods=0"), "ResourceQuota", False),
        (f"{KYVERNO}The default ServiceAccount is not allowed.", "patches", True),
        ('namespaces "shop" not found', "", True),
        ('User "a" cannot create resource "pods" in API group ""', "", True),
    ],
)
def test_a_refusal_gets_its_remedy_and_stops_only_a_change_of_that_workload(answer, remedy, is_note):
    answers = {POSTGRES: answer, Key("Deployment", "pgpool"): ""}
    [problem] = judge(answers, {POSTGRES}, stand_ins={POSTGRES})
    assert (remedy in problem.remedy, problem.is_note, "pgpool" in problem.what) == (True, is_note, False)
    assert all(one.is_note for one in judge(answers, ()))


def test_a_full_quota_says_nothing_about_pods_that_stay():
    assert judge({POSTGRES: "exceeded quota: q"}, ()) == []


def test_the_pod_lacks_only_a_priority_class_that_the_apply_creates():
    test = by_key(WANTED)[Key("CronJob", "restore-test", "kube-flask")]
    assert "priorityClassName" not in pod_of(test, (), {"restore-test.kube-flask"})["spec"]
    assert pod_of(test, (), {"other"})["spec"]["priorityClassName"] == "restore-test.kube-flask"


def test_the_pod_has_its_claim_and_only_an_account_that_exists():
    instances = by_key(WANTED)[POSTGRES]
    assert "serviceAccountName" not in pod_of(instances, ())["spec"]
    pod = pod_of(instances, {"postgres"})["spec"]
    assert pod["serviceAccountName"] == "postgres"
    assert {one["name"] for one in pod["containers"][0]["volumeMounts"]} == {
        one["name"] for one in pod["volumes"]
    }


@pytest.mark.parametrize(
    ("kind", "label"),
    [
        ("Job", "batch.kubernetes.io/job-name"),
        ("CronJob", "job-name"),
        ("StatefulSet", "statefulset.kubernetes.io/pod-name"),
        ("Deployment", "pod-template-hash"),
    ],
)
def test_the_pod_has_its_controllers_labels(kind, label):
    workload = next(one for one in WANTED if one["kind"] == kind)
    assert {label, "app.kubernetes.io/name"} <= pod_of(workload, ())["metadata"]["labels"].keys()


def answering(stderr):
    return Kubectl(("sh", "-c", 'printf %s "$0" >&2; exit 1', stderr))


def test_workloads_with_the_same_refusal_share_a_line_without_kubectls_preamble():
    stderr = 'Warning: a\nError from server (Forbidden): error when creating "STDIN": pods "a-x" is forbidden: no\n way'
    workloads = [by_key(WANTED)[one] for one in (POSTGRES, POOLERS)]
    [problem] = check(answering(stderr), workloads, by_key(workloads))
    assert problem.what == "the cluster refuses new pods of StatefulSet/postgres, Deployment/pgpool: no way"


@pytest.mark.parametrize(
    ("workload", "is_note"), [(POSTGRES, True), (Key("StatefulSet", "backup", "kube-flask"), False)]
)
def test_a_refusal_that_names_the_account_is_doubted_only_if_the_pod_lacked_its_own(workload, is_note):
    vault = answering("Error from server: failed to find service account volume mount")
    [problem] = check(vault, [by_key(WANTED)[workload]], {workload})
    assert problem.is_note is is_note


def test_an_unreachable_api_server_is_no_refusal():
    with pytest.raises(KubectlError):
        check(answering("The connection to the server was refused"), [by_key(WANTED)[POSTGRES]], ())


@pytest.mark.parametrize(
    ("own", "waits_for"), [(0, ""), (1, "migrate-1 (running)"), (None, "migrate-1 (running)")]
)
def test_a_job_is_done_when_its_own_container_has_succeeded(own, waits_for):
    codes = {"shipper": None if own == 0 else 0, "migrate": own}
    states = {
        name: {"running": {}} if code is None else {"terminated": {"exitCode": code}}
        for name, code in codes.items()
    }
    pod = {
        "metadata": {
            "labels": {"batch.kubernetes.io/job-name": "migrate-1", "app.kubernetes.io/name": "migrate"}
        },
        "spec": {"containers": [{"name": name} for name in codes]},
        "status": {"containerStatuses": [{"name": name, "state": state} for name, state in states.items()]},
    }
    assert unfinished([{"kind": "Job", "metadata": {"name": "migrate-1"}, "status": {}}], [pod]) == waits_for
