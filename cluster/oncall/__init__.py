"""The commands for the person on call: `kube-flask psql`, `kube-flask sessions` and `kube-flask report`.

They need only kubectl, and import nothing from the pods' release, so they also work with the pods of older releases.
"""
