"""Create a Kubernetes cluster (kind or GKE), deploy kube-flask on it, and run operator commands against it."""
