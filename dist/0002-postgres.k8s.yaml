apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: postgres
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: postgres
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resourceNames:
      - ha
    resources:
      - configmaps
    verbs:
      - get
  - apiGroups:
      - ""
    resourceNames:
      - postgres-0
      - postgres-1
      - postgres-2
      - postgres-3
      - postgres-4
      - postgres-reader-0
      - postgres-reader-1
      - postgres-reader-2
      - postgres-reader-3
    resources:
      - pods
    verbs:
      - get
  - apiGroups:
      - ""
    resourceNames:
      - postgres
      - postgres-reader
      - pgpool
      - pgpool-peers
      - pgpool-rw
      - todo
    resources:
      - endpoints
    verbs:
      - get
  - apiGroups:
      - apps
    resourceNames:
      - postgres
    resources:
      - statefulsets
    verbs:
      - get
  - apiGroups:
      - apps
    resourceNames:
      - pgpool
    resources:
      - deployments
    verbs:
      - get
  - apiGroups:
      - ""
    resourceNames:
      - backup
      - pgpool
      - pgpool-external
      - pgpool-peers
      - pgpool-ro
      - pgpool-rw
      - postgres
      - postgres-reader
    resources:
      - services
    verbs:
      - get
  - apiGroups:
      - ""
    resourceNames:
      - create-secret
      - ha
      - kube-flask-tls
      - kube-flask-tls-copy
    resources:
      - configmaps
    verbs:
      - get
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask
      - kube-flask-backup
    resources:
      - secrets
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: postgres
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: postgres
subjects:
  - kind: ServiceAccount
    name: postgres
    namespace: kube-flask
---
apiVersion: v1
kind: ConfigMap
metadata:
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
    kube-flask/cluster-domain: cluster.local
    kube-flask/platform: kube-flask/kube-flask
    kube-flask/postgres-version: "17"
    kube-flask/storage-class: (default)
    kube-flask/storage-size: 10Gi
    kube-flask/tls: require/kube-flask-tls
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
    kube-flask/nodes: "3"
  name: ha
  namespace: kube-flask
data:
  databases.json: |
    {
      "databases": {},
      "roles": {}
    }
  ha.json: |
    {
      "cluster": "kube-flask",
      "members": [
        "postgres-0.postgres.kube-flask.svc.cluster.local",
        "postgres-1.postgres.kube-flask.svc.cluster.local",
        "postgres-2.postgres.kube-flask.svc.cluster.local"
      ],
      "pools": "pgpool.kube-flask.svc.cluster.local",
      "sync_standbys": 1,
      "port": 5432,
      "read_port": 5433,
      "agent_port": 8008,
      "hosts_file": "/etc/hosts",
      "postgres": {
        "max_connections": 790,
        "shared_buffers_mb": 512
      },
      "timing": {
        "profile": "safe",
        "monitor_interval_s": 1,
        "reconnect_attempts": 3,
        "reconnect_interval_s": 1,
        "connect_timeout_s": 1,
        "election_rerun_s": 3,
        "primary_visibility_consensus": false,
        "wal_sender_timeout_s": 3
      },
      "pgpool": {
        "num_init_children": 240,
        "pcp_port": 9898,
        "connect_timeout_ms": 1000,
        "search_primary_timeout_s": 30
      },
      "pooled": {
        "port": 6432,
        "clients": 5000,
        "sessions": 20
      },
      "tls": {
        "mode": "require"
      },
      "backup": {
        "kind": "volume",
        "bucket": "backup",
        "region": "us-east-1",
        "every_h": 24,
        "full_every_d": 7,
        "keep_d": 14,
        "lose_at_most_s": 60,
        "test_every_d": 7,
        "host": "backup.kube-flask.svc.cluster.local",
        "port": 8432,
        "lineage": "",
        "at": "latest"
      }
    }
  objects.json: |
    {"services": ["postgres", "backup", "pgpool", "pgpool-peers", "pgpool-rw", "pgpool-ro", "pgpool-external"], "config_maps": ["create-secret", "ha"], "stateful_sets": ["postgres"], "deployments": ["pgpool"], "services_of_deployments": [], "marked_secrets": ["kube-flask-tls", "kube-flask-tls-copy"], "own_secret": "", "secrets": {"passwords": ["kube-flask"], "passphrase": ["kube-flask-backup"], "issued": ["kube-flask-tls", "kube-flask-tls-copy"]}, "namespace": "kube-flask", "part_of": "kube-flask"}
  parameters.json: |
    {}
  sizing.json: |
    {
      "always": false,
      "groups": {
        "postgres": {
          "size": "0.5 cores and 1024 MiB",
          "memory_mb": 1024,
          "parameters": {}
        },
        "readers": {
          "size": "0.5 cores and 1024 MiB",
          "memory_mb": 1024,
          "parameters": {}
        },
        "storage": {
          "size": "a volume of 10240 MiB",
          "parameters": {}
        }
      },
      "limits": {
        "postgres": {
          "parameters": {
            "temp_file_limit": "3072MB"
          },
          "limits_temp_files": true,
          "process_memory_mb": null,
          "container_memory_mb": 3072
        },
        "readers": {
          "parameters": {
            "temp_file_limit": "3072MB"
          },
          "limits_temp_files": true,
          "process_memory_mb": null,
          "container_memory_mb": 3072
        }
      }
    }
  inventory.json: |
    [{"kind": "Namespace", "group": "", "name": "kube-flask"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-nodes"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-nodes"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-shrink"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-shrink"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-domain-and-site"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-domain-and-site"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-version"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-version"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-new-site"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-new-site"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-storage"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-storage"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-tls-mode"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-tls-mode"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-scale"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-postgres-scale"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-one-platform"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-one-platform"}, {"kind": "ValidatingWebhookConfiguration", "group": "admissionregistration.k8s.io", "name": "kube-flask-keeps-data"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-keeps-data"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-keeps-data"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "primary-last"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "primary-last"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-primary-last"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-primary-last"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "rollouts-wait"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "rollouts-wait"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-rollouts-wait"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-rollouts-wait"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-secret-copies"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-secret-copies"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-agents-pod-status"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-agents-pod-status"}, {"kind": "ValidatingAdmissionPolicy", "group": "admissionregistration.k8s.io", "name": "kube-flask-unreachable-pods"}, {"kind": "ValidatingAdmissionPolicyBinding", "group": "admissionregistration.k8s.io", "name": "kube-flask-unreachable-pods"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "unreachable-pods"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "unreachable-pods"}, {"kind": "PriorityClass", "group": "scheduling.k8s.io", "name": "restore-test.kube-flask"}, {"kind": "ServiceAccount", "group": "", "name": "create-secret"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "create-secret"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "create-secret"}, {"kind": "ConfigMap", "group": "", "name": "create-secret"}, {"kind": "Job", "group": "batch", "name": "create-secret-a207ce9404"}, {"kind": "ServiceAccount", "group": "", "name": "certificates"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "certificates"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "certificates"}, {"kind": "Job", "group": "batch", "name": "certificates-9ea35b3656"}, {"kind": "Job", "group": "batch", "name": "certificates-b2cb0c58fa"}, {"kind": "CronJob", "group": "batch", "name": "certificates"}, {"kind": "ServiceAccount", "group": "", "name": "postgres"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "postgres"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "postgres"}, {"kind": "ConfigMap", "group": "", "name": "ha"}, {"kind": "Service", "group": "", "name": "postgres", "pods": true}, {"kind": "PodDisruptionBudget", "group": "policy", "name": "postgres"}, {"kind": "StatefulSet", "group": "apps", "name": "postgres", "pods": true}, {"kind": "Service", "group": "", "name": "backup", "pods": true}, {"kind": "StatefulSet", "group": "apps", "name": "backup", "pods": true}, {"kind": "CronJob", "group": "batch", "name": "restore-test"}, {"kind": "ServiceAccount", "group": "", "name": "pgpool"}, {"kind": "Role", "group": "rbac.authorization.k8s.io", "name": "pgpool"}, {"kind": "RoleBinding", "group": "rbac.authorization.k8s.io", "name": "pgpool"}, {"kind": "Service", "group": "", "name": "pgpool", "pods": true}, {"kind": "Service", "group": "", "name": "pgpool-peers", "pods": true}, {"kind": "Service", "group": "", "name": "pgpool-rw", "pods": true}, {"kind": "Service", "group": "", "name": "pgpool-ro", "pods": true}, {"kind": "Service", "group": "", "name": "pgpool-external", "pods": true}, {"kind": "PodDisruptionBudget", "group": "policy", "name": "pgpool"}, {"kind": "Deployment", "group": "apps", "name": "pgpool", "pods": true}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-jobs"}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-postgres"}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-pgpool"}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-backup"}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-todo"}, {"kind": "NetworkPolicy", "group": "networking.k8s.io", "name": "kube-flask-exporter"}]
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: postgres
  namespace: kube-flask
spec:
  clusterIP: None
  ports:
    - name: postgres
      port: 5432
      targetPort: postgres
    - name: agent
      port: 8008
      targetPort: agent
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: postgres
  namespace: kube-flask
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: postgres
      app.kubernetes.io/part-of: kube-flask
  unhealthyPodEvictionPolicy: IfHealthyBudget
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=confirm
    kube-flask/cluster-domain: cluster.local
    kube-flask/platform: kube-flask/kube-flask
    kube-flask/postgres-version: "17"
    kube-flask/tls: require/kube-flask-tls
  labels:
    app.kubernetes.io/component: postgres
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: postgres
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
    kube-flask/nodes: "3"
  name: postgres
  namespace: kube-flask
spec:
  minReadySeconds: 5
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: postgres
      app.kubernetes.io/part-of: kube-flask
  serviceName: postgres
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: postgres
        linkerd.io/inject: disabled
        checksum/config: f23466e3c2dc88a6
      labels:
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
        app.kubernetes.io/component: postgres
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: postgres
                  app.kubernetes.io/part-of: kube-flask
              topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: true
      containers:
        - env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: agent
            periodSeconds: 5
            timeoutSeconds: 5
          name: postgres
          ports:
            - containerPort: 5432
              name: postgres
            - containerPort: 8008
              name: agent
          readinessProbe:
            failureThreshold: 5
            httpGet:
              path: /readyz
              port: agent
            periodSeconds: 3
            timeoutSeconds: 2
          resources:
            limits:
              memory: 3Gi
            requests:
              cpu: 500m
              memory: 1Gi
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
          startupProbe:
            failureThreshold: 60
            httpGet:
              path: /livez
              port: agent
            periodSeconds: 1
            timeoutSeconds: 2
          volumeMounts:
            - mountPath: /var/lib/postgresql
              name: data
            - mountPath: /etc/kube-flask/backup
              name: backup
              readOnly: true
            - mountPath: /etc/kube-flask/config
              name: config
              readOnly: true
            - mountPath: /etc/kube-flask/secrets
              name: secrets
              readOnly: true
            - mountPath: /run/postgresql
              name: run
            - mountPath: /tmp
              name: tmp
            - mountPath: /dev/shm
              name: shm
            - mountPath: /etc/hosts
              name: hosts
              subPath: hosts
            - mountPath: /etc/kube-flask/tls
              name: tls
              readOnly: true
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      initContainers:
        - command:
            - cp
            - /etc/hosts
            - /hosts/hosts
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: hosts
          resources:
            limits:
              memory: 3Gi
            requests:
              cpu: 500m
              memory: 1Gi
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
            - mountPath: /hosts
              name: hosts
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: postgres
      terminationGracePeriodSeconds: 90
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: postgres
              app.kubernetes.io/part-of: kube-flask
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - emptyDir:
            sizeLimit: 1Mi
          name: hosts
        - configMap:
            defaultMode: 292
            name: ha
          name: config
        - name: secrets
          projected:
            defaultMode: 288
            sources:
              - secret:
                  items:
                    - key: postgres-password
                      path: postgres-password
                    - key: repmgr-password
                      path: repmgr-password
                    - key: monitor-password
                      path: monitor-password
                    - key: read-token
                      path: read-token
                    - key: peer-token
                      path: peer-token
                  name: kube-flask
              - secret:
                  items:
                    - key: rotation
                      path: rotation
                    - key: repmgr-twin-password
                      path: repmgr-twin-password
                    - key: monitor-twin-password
                      path: monitor-twin-password
                    - key: todo-twin-password
                      path: todo-twin-password
                    - key: exporter-twin-password
                      path: exporter-twin-password
                    - key: other-read-token
                      path: other-read-token
                    - key: other-peer-token
                      path: other-peer-token
                  name: kube-flask
                  optional: true
        - emptyDir:
            medium: Memory
            sizeLimit: 16Mi
          name: run
        - emptyDir:
            medium: Memory
            sizeLimit: 160Mi
          name: tmp
        - emptyDir:
            medium: Memory
            sizeLimit: 1536Mi
          name: shm
        - name: tls
          secret:
            defaultMode: 288
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
              - key: ca.crt
                path: ca.crt
            optional: false
            secretName: kube-flask-tls
        - name: backup
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: kube-flask-backup
                  optional: true
  updateStrategy:
    rollingUpdate:
      partition: 0
    type: RollingUpdate
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
        volumeMode: Filesystem
      apiVersion: v1
      kind: PersistentVolumeClaim
      status:
        phase: Pending
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: backup
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: backup
  namespace: kube-flask
spec:
  clusterIP: None
  ports:
    - name: store
      port: 8432
      targetPort: store
  selector:
    app.kubernetes.io/name: backup
    app.kubernetes.io/part-of: kube-flask
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
    kube-flask/size-follows: storage.size
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: backup
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: backup
  namespace: kube-flask
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: backup
      app.kubernetes.io/part-of: kube-flask
  serviceName: backup
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
        checksum/config: f23466e3c2dc88a6
      labels:
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
        app.kubernetes.io/name: backup
        app.kubernetes.io/part-of: kube-flask
        app.kubernetes.io/component: backup
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
    spec:
      automountServiceAccountToken: false
      containers:
        - command:
            - ha
            - store
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: backup
          ports:
            - containerPort: 8432
              name: store
          readinessProbe:
            periodSeconds: 5
            tcpSocket:
              port: store
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 20m
              memory: 96Mi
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
            - mountPath: /var/lib/postgresql
              name: store
            - mountPath: /etc/kube-flask/config
              name: config
              readOnly: true
            - mountPath: /etc/kube-flask/backup
              name: backup
              readOnly: true
            - mountPath: /etc/kube-flask/tls
              name: tls
              readOnly: true
            - mountPath: /run/postgresql
              name: run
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
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: default
      volumes:
        - configMap:
            defaultMode: 292
            name: ha
          name: config
        - name: backup
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: kube-flask-backup
                  optional: false
        - name: tls
          secret:
            defaultMode: 288
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
              - key: ca.crt
                path: ca.crt
            optional: false
            secretName: kube-flask-tls
        - emptyDir:
            medium: Memory
            sizeLimit: 16Mi
          name: run
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
  volumeClaimTemplates:
    - metadata:
        name: store
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 20Gi
        volumeMode: Filesystem
      apiVersion: v1
      kind: PersistentVolumeClaim
      status:
        phase: Pending
---
apiVersion: batch/v1
kind: CronJob
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: restore-test
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: restore-test
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: restore-test
  namespace: kube-flask
spec:
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 86400
      backoffLimit: 1
      podFailurePolicy:
        rules:
          - action: Ignore
            onPodConditions:
              - status: "True"
                type: DisruptionTarget
      template:
        metadata:
          annotations:
            linkerd.io/inject: disabled
          labels:
            app.kubernetes.io/component: restore-test
            app.kubernetes.io/instance: kube-flask
            app.kubernetes.io/managed-by: kube-flask
            app.kubernetes.io/name: restore-test
            app.kubernetes.io/part-of: kube-flask
            istio.io/dataplane-mode: none
            sidecar.istio.io/inject: "false"
        spec:
          automountServiceAccountToken: false
          containers:
            - command:
                - ha
                - prove
              env:
                - name: POD_NAME
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.name
              image: kube-flask/postgres:0.17.0
              imagePullPolicy: Never
              name: restore-test
              resources:
                limits:
                  memory: 3Gi
                requests:
                  cpu: 100m
                  memory: 1Gi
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
                - mountPath: /var/lib/postgresql
                  name: scratch
                - mountPath: /etc/kube-flask/config
                  name: config
                  readOnly: true
                - mountPath: /etc/kube-flask/secrets
                  name: secrets
                  readOnly: true
                - mountPath: /etc/kube-flask/backup
                  name: backup
                  readOnly: true
                - mountPath: /etc/kube-flask/tls
                  name: tls
                  readOnly: true
                - mountPath: /run/postgresql
                  name: run
                - mountPath: /tmp
                  name: tmp
                - mountPath: /dev/shm
                  name: shm
          dnsConfig:
            options:
              - name: ndots
                value: "1"
              - name: timeout
                value: "1"
              - name: attempts
                value: "3"
          enableServiceLinks: false
          priorityClassName: restore-test.kube-flask
          restartPolicy: Never
          securityContext:
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: postgres
          volumes:
            - ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes:
                      - ReadWriteOnce
                    resources:
                      requests:
                        storage: 10Gi
                    volumeMode: Filesystem
              name: scratch
            - configMap:
                defaultMode: 292
                name: ha
              name: config
            - name: secrets
              projected:
                defaultMode: 288
                sources:
                  - secret:
                      items:
                        - key: read-token
                          path: read-token
                        - key: peer-token
                          path: peer-token
                      name: kube-flask
            - name: backup
              projected:
                defaultMode: 288
                sources:
                  - secret:
                      name: kube-flask-backup
                      optional: true
            - name: tls
              secret:
                defaultMode: 288
                items:
                  - key: ca.crt
                    path: ca.crt
                optional: false
                secretName: kube-flask-tls
            - emptyDir:
                medium: Memory
                sizeLimit: 16Mi
              name: run
            - emptyDir:
                medium: Memory
                sizeLimit: 160Mi
              name: tmp
            - emptyDir:
                medium: Memory
                sizeLimit: 64Mi
              name: shm
      ttlSecondsAfterFinished: 3600
  schedule: 17 3 */7 * *
  successfulJobsHistoryLimit: 1
  timeZone: Etc/UTC
