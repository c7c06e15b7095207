"""`kube-flask status` on kind."""

from unittest.mock import Mock

from kube_flask.base.kubectl import Kubectl
from kube_flask.kind.status import ha_status

UNHEALTHY = 'case "$1" in get) echo pod/postgres-0 ;; *) echo "postgres-1 is down"; exit 1 ;; esac'


def test_the_table_of_an_unhealthy_cluster_is_shown(tmp_path):
    shell = Mock(kubectl=lambda _: Kubectl(program=("sh", "-c", UNHEALTHY, "kubectl")))
    assert ha_status(shell, Mock(state=tmp_path)) == "postgres-1 is down"
