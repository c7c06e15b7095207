"""Restore one table or one database beside the live data, for `kube-flask restore`.

`export` runs in a scratch pod on a restored copy of the cluster, and writes a manifest and a pg_dump archive. `load`
reads both in the primary's pod, and compares the result with the manifest. On both sides a superuser only reads and
changes the catalog. Whatever can run a user's code is done by the temporary role of ha/loader.
"""
