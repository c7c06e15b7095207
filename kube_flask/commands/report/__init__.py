"""`kube-flask report`: write a redacted archive for a bug report."""
