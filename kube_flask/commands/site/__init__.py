"""`kube-flask site`: operate two installations, of which one is the other's standby."""
