"""The subcommands of `kube-flask`, one module or folder for each."""
