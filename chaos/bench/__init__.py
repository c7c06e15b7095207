"""`kube-flask chaos bench`: measures kube-flask beside Patroni with the same clients and faults."""
