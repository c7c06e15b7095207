"""Commands that operators run against a live kube-flask installation on any Kubernetes cluster."""
