"""`kube-flask grow`: enlarge the volumes, or change their StorageClass."""
