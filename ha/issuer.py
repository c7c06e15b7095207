"""`python -m ha.issuer`: the entry point of the Job `certificates`, whose manifests name this module."""

import sys

from ha.base.names import named
from ha.base.pod_guard import EntryPoint, Kind, Pod
from ha.commands.renew_certificate import main


def _advice(pod: Pod) -> str:
    if pod.settings is None:
        return "this Job's log shows the result"
    kubectl, cron_job = f"kubectl -n {pod.settings.namespace}", named(pod.settings, "certificates")
    return f"to run it now, run `{kubectl} create job renew-$(date +%s) --from=cronjob/{cron_job}`"


if __name__ == "__main__":
    EntryPoint("the certificates Job", Kind.OTHER, _advice).enter_or_exit("ha.issuer")
    main(sys.argv[1:])
