# Imitates a release named `old` of Bitnami's postgresql-ha chart: its object names, Secrets, port, users, database, data
# directory and readiness probe. The test replaces IMAGE with this project's PostgreSQL image.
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
          password=$(sed "s/'/''/g" /opt/bitnami/postgresql/secrets/password)
          printf '%s\n' "CREATE ROLE shop LOGIN PASSWORD '$password'" 'CREATE DATABASE shop OWNER shop' |
            postgres --single postgres
          exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
      env:
        - {name: PGDATA, value: /bitnami/postgresql/data}
        - name: PGPASSWORD
          valueFrom: {secretKeyRef: {name: old-postgresql-ha-postgresql, key: postgres-password}}
      ports: [{name: postgresql, containerPort: 5432}]
      readinessProbe:
        exec:
          command:
            - bash
            - -ec
            - PGPASSWORD=$(< /opt/bitnami/postgresql/secrets/password) psql -w -U shop -d shop -h 127.0.0.1 -c "SELECT 1"
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 6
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
