global: {postgresql: {}}
clusterDomain: cluster.local
postgresql:
  image: {registry: docker.io, repository: bitnami/postgresql-repmgr, tag: 17.6.0-debian-12-r2}
  replicaCount: 3
  username: postgres
  extraEnvVars: []
  extendedConf: ""
  livenessProbe: {enabled: true, initialDelaySeconds: 15, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readinessProbe: {enabled: true, initialDelaySeconds: 5, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
pgpool:
  image: {registry: docker.io, repository: bitnami/pgpool, tag: 4.6.3-debian-12-r0}
  replicaCount: 1
  livenessProbe: {enabled: true, initialDelaySeconds: 30, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}
  readinessProbe: {enabled: true, initialDelaySeconds: 5, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 5}
service:
  ports: {postgresql: 5432}
  portName: postgresql
persistence: {size: 8Gi}
