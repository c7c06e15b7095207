"""Find an installation on any Kubernetes cluster, and read its objects, pods and sessions."""
