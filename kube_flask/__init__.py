"""The installable `kube-flask` command, which bundles the repository's other packages."""
