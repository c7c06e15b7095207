"""`kube-flask uninstall`."""
