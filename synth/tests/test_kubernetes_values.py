"""Quantities and tolerations are accepted as Kubernetes accepts them."""

import pytest

from kube_flask.synth.settings.load import UsageError, from_mapping
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes

UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}


def resources(**values):
    return from_mapping({"postgres": {"resources": values}}).postgres.resources


def tolerations(*values):
    return from_mapping({"postgres": {"pods": {"tolerations": values}}})


@pytest.mark.parametrize(
    ("value", "size"),
    [
        ("1.5Gi", 1536 << 20),
        (".5Ti", 1 << 39),
        ("+2.G", 2 * 10**9),
        ("1Pi", 1 << 50),
        ("1E", 10**18),
        ("129e7", 129 * 10**7),
        ("2E9", 2 * 10**9),
        (1.5e9, 15 * 10**8),
        ("2000000000000m", 2 * 10**9),
        ("1.1Gi", 1127 << 20),
    ],
)
def test_memory(value, size):
    assert memory_bytes(resources(memory=value).memory) == size


def test_a_fractional_request_raises_the_default_limit():
    assert resources(memory="4.5Gi").memory_limit == "4.5Gi"


@pytest.mark.parametrize(
    ("value", "cores"),
    [("0.50", 0.5), (".5", 0.5), ("5e-1", 0.5), ("500000u", 0.5), (2.0, 2), ("1500.0m", 1.5)],
)
def test_cpu(value, cores):
    assert cpu_cores(resources(cpu=value).cpu) == cores


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"memory": "512m"}, "write 512Mi"),
        ({"memory": "1.5 GB"}, "write 1.5Gi"),
        ({"memory": 1.5}, "a unit is missing: write 1.5Gi"),
        ({"memory": "8Ei"}, "only quantities below 8Ei"),
        ({"memory": "1e999999999"}, "write a quantity such as"),
        ({"memory": "-1Gi"}, "above zero"),
        ({"cpu": "500M"}, "which is 500000000 cores; write 500m"),
    ],
)
def test_a_mistaken_quantity_is_refused(values, message):
    with pytest.raises(UsageError, match=message):
        resources(**values)


@pytest.mark.parametrize(
    ("value", "written"),
    [
        (UNREACHABLE | {"tolerationSeconds": 30}, None),
        (UNREACHABLE | {"tolerationSeconds": 0}, None),
        ({"key": "sla", "operator": "Gt", "value": "950"}, None),
        ({"key": "db", "operator": "", "value": None, "effect": None}, {"key": "db", "operator": "Equal"}),
    ],
)
def test_a_toleration_reaches_the_pod(value, written):
    from cdk8s_plus_33 import k8s

    from kube_flask.synth.constructs.pod import pod_spec

    settings = tolerations(value)
    spec = pod_spec(settings, k8s.Container(name="any"), volumes=[], pods=settings.postgres.pods)
    assert spec.tolerations == [
        k8s.Toleration(**{key.replace("Seconds", "_seconds"): one for key, one in (written or value).items()})
    ]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"key": "db", "tolerationSeconds": 30}, "0.tolerationSeconds requires effect NoExecute"),
        ({"key": "db", "efect": "NoExecute"}, "0.efect is not a field of a toleration; write key, "),
        ({"key": "db", "operator": "Lt", "value": "few"}, "operator Lt requires a whole number"),
        ("db", "is 'db'; write a map"),
    ],
)
def test_an_invalid_toleration_is_refused(value, message):
    with pytest.raises(UsageError, match=message):
        tolerations(value)


@pytest.mark.parametrize(
    ("own", "seconds"),
    [
        ({"key": "db", "operator": "Exists"}, [None, 30, 30]),
        (UNREACHABLE | {"tolerationSeconds": 600}, [600, 30]),
        ({"operator": "Exists"}, [None]),
    ],
)
def test_a_stateless_pod_leaves_a_failed_node_early_unless_its_own_toleration_says_otherwise(own, seconds):
    from cdk8s_plus_33 import k8s

    from kube_flask.synth.constructs.pod import pod_spec

    settings = tolerations(own)
    pods = settings.postgres.pods
    spec = pod_spec(settings, k8s.Container(name="any"), volumes=[], pods=pods, is_stateless=True)
    assert [one.toleration_seconds for one in spec.tolerations] == seconds
