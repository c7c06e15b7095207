"""`kube-flask clone`: makes or refreshes a staging copy from an installation's backups."""
