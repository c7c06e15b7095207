"""Threads that decode their first Kubernetes objects at the same time must not crash the process."""

import subprocess
import sys
from pathlib import Path

from lightkube.core.resource import Resource

from kube_flask.chaos import kube

# Runs in a fresh process, because msgspec builds a model's type information only once. Without
# `kube._build_type_info` it ends in a segmentation fault.
FIRST_DECODES = """
import gc, json, sys, threading
from concurrent.futures import ThreadPoolExecutor
from lightkube.core.decoders import decode_list, decode_object
from kube_flask.chaos import kube

meta = {"name": "a", "ownerReferences": [{"apiVersion": "v1", "kind": "k", "name": "n", "uid": "u"}]}
pod = {"metadata": meta, "spec": {"containers": [{"name": "c", "env": [{"name": "x"}]}]}}
workload = {"metadata": meta, "spec": {"selector": {}, "template": pod}}
objects = [(kube.Pod, pod), (kube.Deployment, workload), (kube.StatefulSet, workload)]
objects += [(kube.Node, {"metadata": meta}), (kube.PodDisruptionBudget, {"metadata": meta})]
start = threading.Barrier(2 * len(objects))

def decode(model, raw):
    one, many = json.dumps(raw).encode(), json.dumps({"items": [raw]}).encode()
    start.wait()
    for _ in range(100):
        assert decode_list(many, model)[2] == [decode_object(one, model)]

gc.collect()
sys.setswitchinterval(1e-6)
with ThreadPoolExecutor(start.parties) as pool:
    list(pool.map(decode, *zip(*2 * objects)))
"""


def test_concurrent_first_decodes_do_not_crash():
    root = Path(__file__).parents[2]
    done = subprocess.run(
        [sys.executable, "-c", FIRST_DECODES],
        cwd=root,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def test_type_info_is_built_for_every_resource_that_the_client_uses():
    used = {value for value in vars(kube).values() if isinstance(value, type) and issubclass(value, Resource)}
    assert used
    assert used <= set(kube.MODELS)
