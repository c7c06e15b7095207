"""Replaces Bitnami's real postgresql-ha chart with the commands that `kube-flask import` prints.

The chart and its images are not in this repository, so the tests are skipped unless the options name them:

    pytest e2e/bitnami -m full --old-chart postgresql-ha-16.3.4.tgz \
        --old-postgresql-image docker.io/bitnamilegacy/postgresql-repmgr:17.6.0-debian-12-r2 \
        --old-pgpool-image docker.io/bitnamilegacy/pgpool:4.6.3-debian-12-r0

The kind nodes must have the images, or be able to pull them. Each run has its own namespace, and a folder of that name
in build/bitnami, with the commands' output and result.json. KEEP_INSTALLATION=1 keeps the namespace, and
KEEP_INSTALLATION=NAME also stops after the step of that name, such as `import` or `add`.
"""
