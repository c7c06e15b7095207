"""`kube-flask restore`: restore a table or a database, or test the backups."""
