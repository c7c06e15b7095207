apiVersion: v2
name: gitea
description: A real Gitea, which finds its database in the values of postgresql-ha as Gitea's own chart does.
version: 1.0.0
dependencies:
  - {name: postgresql-ha, version: 16.3.4, condition: postgresql-ha.enabled}
