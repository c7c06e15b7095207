"""The CPU of an e2-standard-2 node in millicores, from public listings of GKE's nodes."""

FREE_M = 1930 - 394
"""What the node can allocate, minus the requests of the pods that GKE runs on every node."""
DEPLOYMENTS_M = 727
"""The requests of GKE's own Deployments, which are placed before our pods and may share one node."""
KUBE_DNS_M = 265
"""The largest pod of those Deployments. There are two."""
CHAOS_SHELL_M = 10
