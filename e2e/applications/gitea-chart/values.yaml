# The test adds the images, and Gitea's node.
replicaCount: 1
clusterDomain: cluster.local
postgresql-ha:
  enabled: true
  global:
    postgresql: {database: gitea, username: gitea, password: "gitea's old one"}
  postgresql:
    password: overridden by global
    postgresPassword: "of: the superuser"
    repmgrPassword: of repmgr
  pgpool:
    adminPassword: of the administrator
    srCheckPassword: of the check
  service:
    ports: {postgresql: 5432}
  persistence:
    size: 10Gi
