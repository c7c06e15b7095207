"""`kube-flask import`: translates a release of Bitnami's postgresql-ha chart into settings."""
