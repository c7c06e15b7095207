"""`kube-flask grow --class NAME`: moves the instances to another StorageClass."""
