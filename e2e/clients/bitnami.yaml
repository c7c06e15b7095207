# Imitates a release named `old` of Bitnami's postgresql-ha chart: its object names, Secrets, port, users, database and
# data directory. The test replaces IMAGE with this project's PostgreSQL image, which is based on Debian's packages.
apiVersion: v1
kind: Secret
metadata: {name: old-postgresql-ha-postgresql, namespace: web}
stringData: {postgres-password: "of: the superuser", password: "shop's \"old\" one", repmgr-password: unused}
---
apiVersion: v1
kind: Secret
metadata: {name: old-postgresql-ha-pgpool-custom-users, namespace: web}
stringData: {usernames: report, passwords: of the reporter}
---
apiVersion: v1
kind: Service
metadata: {name: old-postgresql-ha-postgresql-headless, namespace: web}
spec:
  clusterIP: None
  ports: [{name: postgresql, port: 5432, targetPort: postgresql}]
  selector:
    app.kubernetes.io/name: postgresql-ha
    app.kubernetes.io/instance: old
    app.kubernetes.io/component: postgresql
    role: data
---
apiVersion: v1
kind: Pod
metadata:
  name: old-postgresql-ha-postgresql-0
  namespace: web
  labels:
    app.kubernetes.io/name: postgresql-ha
    app.kubernetes.io/instance: old
    app.kubernetes.io/component: postgresql
    role: data
spec:
  hostname: old-postgresql-ha-postgresql-0
  subdomain: old-postgresql-ha-postgresql-headless
  terminationGracePeriodSeconds: 1
  containers:
    - name: postgresql
      image: IMAGE
      command:
        - bash
        - -ec
        - |
          initdb --username=postgres --auth=scram-sha-256 --pwfile=/opt/bitnami/postgresql/secrets/postgres-password \
            --locale=en_US.UTF-8
          echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
          exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
      env:
        - {name: PGDATA, value: /bitnami/postgresql/data}
        - name: PGPASSWORD
          valueFrom: {secretKeyRef: {name: old-postgresql-ha-postgresql, key: postgres-password}}
      ports: [{name: postgresql, containerPort: 5432}]
      readinessProbe:
        exec: {command: [pg_isready, --host=/tmp]}
        periodSeconds: 1
      volumeMounts:
        - {name: data, mountPath: /bitnami/postgresql}
        - {name: secrets, mountPath: /opt/bitnami/postgresql/secrets}
  volumes:
    - {name: data, emptyDir: {}}
    - {name: secrets, secret: {secretName: old-postgresql-ha-postgresql}}
---
# A placeholder application. It only has to be scalable and to find its database through environment variables.
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: shop, image: IMAGE, command: [sleep, infinity]}
