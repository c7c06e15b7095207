"""`kube-flask deploy`: installs or updates kube-flask on an existing Kubernetes cluster."""
