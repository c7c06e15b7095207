"""The second guard of the Namespace, which outlives every `kubectl delete -f`."""

from kube_flask.synth.settings.prune_protection import NO_PRUNING

NAME = "kube-flask-keeps-data"


def test_the_policy_denies_deleting_the_webhook_configuration_before_it_is_deleted_itself(release):
    kinds = [doc["kind"] for doc in release.docs if doc["metadata"]["name"] == NAME]
    assert kinds[0] == "ValidatingWebhookConfiguration"
    _, rule = release.one("ValidatingAdmissionPolicy", NAME)["spec"]["matchConstraints"]["resourceRules"]
    assert (rule["resources"], rule["resourceNames"]) == (["validatingwebhookconfigurations"], [NAME])


def test_a_finalizer_keeps_the_webhook_configuration_and_no_tool_waits_for_it(release):
    metadata = release.one("ValidatingWebhookConfiguration", NAME)["metadata"]
    assert metadata["finalizers"] == ["kube-flask/keeps-data"]
    assert metadata["annotations"].items() >= NO_PRUNING.items()


def test_the_webhook_concerns_only_the_deletion_of_its_own_namespace(release):
    (webhook,) = release.one("ValidatingWebhookConfiguration", NAME)["webhooks"]
    (rule,) = webhook["rules"]
    assert (rule["resources"], rule["operations"]) == (["namespaces"], ["DELETE"])
    assert webhook["objectSelector"] == {"matchLabels": {"kubernetes.io/metadata.name": "kube-flask"}}
    assert webhook["failurePolicy"] == "Fail"
