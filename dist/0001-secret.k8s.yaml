apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask
      - kube-flask-backup
    resources:
      - secrets
    verbs:
      - get
  - apiGroups:
      - ""
    resources:
      - persistentvolumeclaims
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - data-postgres-0
      - data-postgres-1
      - data-postgres-2
      - data-postgres-3
      - data-postgres-4
      - store-backup-0
    resources:
      - persistentvolumeclaims
    verbs:
      - get
      - delete
      - patch
  - apiGroups:
      - ""
    resourceNames:
      - postgres-0
      - postgres-1
      - postgres-2
      - postgres-3
      - postgres-4
      - backup-0
    resources:
      - pods
    verbs:
      - get
      - delete
  - apiGroups:
      - apps
    resourceNames:
      - backup
      - postgres
    resources:
      - statefulsets
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: create-secret
subjects:
  - kind: ServiceAccount
    name: create-secret
    namespace: kube-flask
---
apiVersion: v1
kind: ConfigMap
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
data:
  logins.json: |
    {
      "kube-flask-backup": {
        "user": "backup",
        "password": "{plain}"
      }
    }
  role-keys.json: |
    {
      "user": "{user}",
      "password": "{plain}",
      "dbname": "{dbname}",
      "host": "pgpool-rw.kube-flask.svc.cluster.local",
      "port": "5432",
      "uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}",
      "DATABASE_URL": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}",
      "jdbc-uri": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "libpq-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "pooled-host": "pgpool-rw.kube-flask.svc.cluster.local",
      "pooled-port": "6432",
      "pooled-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}",
      "DATABASE_URL_POOLED": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}",
      "pooled-jdbc-uri": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_POOLED": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "pooled-libpq-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_POOLED": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "ro-host": "pgpool-ro.kube-flask.svc.cluster.local",
      "ro-port": "5432",
      "ro-uri": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}",
      "DATABASE_URL_RO": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}",
      "ro-jdbc-uri": "jdbc:postgresql://pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_RO": "jdbc:postgresql://pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "ro-libpq-uri": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_RO": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "direct-host": "postgres-0.postgres.kube-flask.svc.cluster.local,postgres-1.postgres.kube-flask.svc.cluster.local,postgres-2.postgres.kube-flask.svc.cluster.local",
      "direct-port": "5432",
      "direct-uri": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write",
      "DATABASE_URL_DIRECT": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write",
      "direct-jdbc-uri": "jdbc:postgresql://postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?targetServerType=primary&connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_DIRECT": "jdbc:postgresql://postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?targetServerType=primary&connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "direct-libpq-uri": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write&connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_DIRECT": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write&connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "PGHOST": "pgpool-rw.kube-flask.svc.cluster.local",
      "PGPORT": "5432",
      "PGUSER": "{user}",
      "PGPASSWORD": "{plain}",
      "PGDATABASE": "{dbname}",
      "PGCONNECT_TIMEOUT": "5"
    }
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret-a207ce9404
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        checksum/config: 5a08e9f9f7017217
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: create-secret
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: create-secret
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - -m
            - ha.commands.secret_job.create_secret
            - --namespace
            - kube-flask
            - --secret
            - kube-flask
            - --part-of=kube-flask
            - --claim=data-postgres-0=postgres-0
            - --claim=data-postgres-1=postgres-1
            - --claim=data-postgres-2=postgres-2
            - --claim=data-postgres-3=postgres-3
            - --claim=data-postgres-4=postgres-4
            - --claim=store-backup-0=backup-0
            - --role-keys
            - /etc/kube-flask/config/role-keys.json
            - --logins
            - /etc/kube-flask/config/logins.json
            - monitor-password
            - pcp-password
            - peer-token
            - postgres-password
            - read-token
            - repmgr-password
          image: kube-flask/pgpool:0.17.0
          imagePullPolicy: Never
          name: create-secret
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /etc/kube-flask/config
              name: config
              readOnly: true
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: create-secret
      volumes:
        - configMap:
            defaultMode: 292
            name: create-secret
          name: config
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
      - configmaps
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask-tls
      - kube-flask-tls-copy
    resources:
      - secrets
      - configmaps
    verbs:
      - get
      - patch
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask-tls
      - kube-flask-tls-copy
    resources:
      - configmaps
    verbs:
      - delete
  - apiGroups:
      - batch
    resourceNames:
      - certificates-9ea35b3656
      - certificates-b2cb0c58fa
    resources:
      - jobs
    verbs:
      - patch
      - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: certificates
subjects:
  - kind: ServiceAccount
    name: certificates
    namespace: kube-flask
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates-9ea35b3656
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: certificates
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: certificates
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - -m
            - ha.issuer
            - --secret=kube-flask-tls
            - --copy=kube-flask-tls-copy
            - --valid-min=129600
            - --authority=1
            - --owner=kube-flask-tls
            - --job=$(JOB_NAME)
            - pgpool.kube-flask.svc.cluster.local
            - pgpool.kube-flask.svc
            - pgpool.kube-flask
            - pgpool
            - pgpool-rw.kube-flask.svc.cluster.local
            - pgpool-rw.kube-flask.svc
            - pgpool-rw.kube-flask
            - pgpool-rw
            - pgpool-ro.kube-flask.svc.cluster.local
            - pgpool-ro.kube-flask.svc
            - pgpool-ro.kube-flask
            - pgpool-ro
            - postgres.kube-flask.svc.cluster.local
            - postgres.kube-flask.svc
            - postgres.kube-flask
            - postgres
            - postgres-reader.kube-flask.svc.cluster.local
            - postgres-reader.kube-flask.svc
            - postgres-reader.kube-flask
            - postgres-reader
            - backup.kube-flask.svc.cluster.local
            - backup.kube-flask.svc
            - backup.kube-flask
            - backup
            - "*.postgres.kube-flask.svc.cluster.local"
            - "*.postgres.kube-flask.svc"
            - "*.postgres.kube-flask"
            - "*.postgres"
            - "*.postgres-reader.kube-flask.svc.cluster.local"
            - "*.postgres-reader.kube-flask.svc"
            - "*.postgres-reader.kube-flask"
            - "*.postgres-reader"
            - localhost
            - 127.0.0.1
          env:
            - name: JOB_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: certificates
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 25m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: certificates
      volumes:
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates-b2cb0c58fa
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: certificates
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: certificates
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - -m
            - ha.issuer
            - --secret=kube-flask-tls
            - --copy=kube-flask-tls-copy
            - --valid-min=129600
            - --authority=1
            - --owner=kube-flask-tls-copy
            - --job=$(JOB_NAME)
            - pgpool.kube-flask.svc.cluster.local
            - pgpool.kube-flask.svc
            - pgpool.kube-flask
            - pgpool
            - pgpool-rw.kube-flask.svc.cluster.local
            - pgpool-rw.kube-flask.svc
            - pgpool-rw.kube-flask
            - pgpool-rw
            - pgpool-ro.kube-flask.svc.cluster.local
            - pgpool-ro.kube-flask.svc
            - pgpool-ro.kube-flask
            - pgpool-ro
            - postgres.kube-flask.svc.cluster.local
            - postgres.kube-flask.svc
            - postgres.kube-flask
            - postgres
            - postgres-reader.kube-flask.svc.cluster.local
            - postgres-reader.kube-flask.svc
            - postgres-reader.kube-flask
            - postgres-reader
            - backup.kube-flask.svc.cluster.local
            - backup.kube-flask.svc
            - backup.kube-flask
            - backup
            - "*.postgres.kube-flask.svc.cluster.local"
            - "*.postgres.kube-flask.svc"
            - "*.postgres.kube-flask"
            - "*.postgres"
            - "*.postgres-reader.kube-flask.svc.cluster.local"
            - "*.postgres-reader.kube-flask.svc"
            - "*.postgres-reader.kube-flask"
            - "*.postgres-reader"
            - localhost
            - 127.0.0.1
          env:
            - name: JOB_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: certificates
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 25m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: certificates
      volumes:
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: batch/v1
kind: CronJob
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
spec:
  concurrencyPolicy: Allow
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 600
      backoffLimit: 10
      template:
        metadata:
          annotations:
            linkerd.io/inject: disabled
          labels:
            app.kubernetes.io/component: certificates
            app.kubernetes.io/instance: kube-flask
            app.kubernetes.io/managed-by: kube-flask
            app.kubernetes.io/name: certificates
            app.kubernetes.io/part-of: kube-flask
            istio.io/dataplane-mode: none
            sidecar.istio.io/inject: "false"
        spec:
          automountServiceAccountToken: true
          containers:
            - command:
                - python3
                - -m
                - ha.issuer
                - --secret=kube-flask-tls
                - --copy=kube-flask-tls-copy
                - --valid-min=129600
                - --authority=1
                - pgpool.kube-flask.svc.cluster.local
                - pgpool.kube-flask.svc
                - pgpool.kube-flask
                - pgpool
                - pgpool-rw.kube-flask.svc.cluster.local
                - pgpool-rw.kube-flask.svc
                - pgpool-rw.kube-flask
                - pgpool-rw
                - pgpool-ro.kube-flask.svc.cluster.local
                - pgpool-ro.kube-flask.svc
                - pgpool-ro.kube-flask
                - pgpool-ro
                - postgres.kube-flask.svc.cluster.local
                - postgres.kube-flask.svc
                - postgres.kube-flask
                - postgres
                - postgres-reader.kube-flask.svc.cluster.local
                - postgres-reader.kube-flask.svc
                - postgres-reader.kube-flask
                - postgres-reader
                - backup.kube-flask.svc.cluster.local
                - backup.kube-flask.svc
                - backup.kube-flask
                - backup
                - "*.postgres.kube-flask.svc.cluster.local"
                - "*.postgres.kube-flask.svc"
                - "*.postgres.kube-flask"
                - "*.postgres"
                - "*.postgres-reader.kube-flask.svc.cluster.local"
                - "*.postgres-reader.kube-flask.svc"
                - "*.postgres-reader.kube-flask"
                - "*.postgres-reader"
                - localhost
                - 127.0.0.1
              image: kube-flask/postgres:0.17.0
              imagePullPolicy: Never
              name: certificates
              resources:
                limits:
                  memory: 128Mi
                requests:
                  cpu: 25m
                  memory: 64Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                    - ALL
                privileged: false
                readOnlyRootFilesystem: true
                runAsGroup: 999
                runAsNonRoot: true
                runAsUser: 999
                seccompProfile:
                  type: RuntimeDefault
              volumeMounts:
                - mountPath: /tmp
                  name: tmp
          dnsConfig:
            options:
              - name: ndots
                value: "1"
              - name: timeout
                value: "1"
              - name: attempts
                value: "3"
          enableServiceLinks: false
          restartPolicy: OnFailure
          securityContext:
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: certificates
          volumes:
            - emptyDir:
                medium: Memory
                sizeLimit: 64Mi
              name: tmp
  schedule: 43 * * * *
  successfulJobsHistoryLimit: 1
