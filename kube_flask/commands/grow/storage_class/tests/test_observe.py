"""What is read from an instance's pod."""

from types import SimpleNamespace

from kube_flask.commands.grow.storage_class.decisions import Instance
from kube_flask.commands.grow.storage_class.observe import _with_contents, instance_of


def test_logical_slots_are_told_apart_by_failover_also_on_a_read_replica():
    kubectl = SimpleNamespace(try_run=lambda *words: "cdc|t\nlocal|f\n" if "psql" in words else "pgdata\n")
    found = _with_contents(kubectl, Instance("r0", is_voting=False))
    assert (found.slots, found.own_slots, found.set_aside) == ({"cdc"}, ("local",), ())


def test_a_refused_request_does_not_size_the_new_volumes():
    spec = {"resources": {"requests": {"storage": "20Ti"}}}
    claim = {"metadata": {"name": "data-0"}, "spec": spec, "status": {"capacity": {"storage": "10Gi"}}}
    found = instance_of("postgres-0", {}, claim, None)
    assert (found.size, found.requested) == ("10Gi", "10Gi")
