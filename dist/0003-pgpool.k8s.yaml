apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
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
    resources:
      - endpoints
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pgpool
subjects:
  - kind: ServiceAccount
    name: pgpool
    namespace: kube-flask
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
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
    - name: read
      port: 5433
      targetPort: read
    - name: pooled
      port: 6432
      targetPort: pooled
  selector:
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool-peers
  namespace: kube-flask
spec:
  clusterIP: None
  ports:
    - name: agent
      port: 8008
      targetPort: agent
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool-rw
  namespace: kube-flask
spec:
  ports:
    - name: postgres
      port: 5432
      targetPort: postgres
    - name: read
      port: 5433
      targetPort: read
    - name: pooled
      port: 6432
      targetPort: pooled
  selector:
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool-ro
  namespace: kube-flask
spec:
  ports:
    - name: read
      port: 5432
      targetPort: read
  selector:
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool-external
  namespace: kube-flask
spec:
  ports:
    - name: postgres
      port: 5432
      targetPort: postgres
    - name: read
      port: 5433
      targetPort: read
    - name: pooled
      port: 6432
      targetPort: pooled
  selector:
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
  namespace: kube-flask
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: pgpool
      app.kubernetes.io/part-of: kube-flask
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: pgpool
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: pgpool
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: pgpool
  namespace: kube-flask
spec:
  minReadySeconds: 35
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: pgpool
      app.kubernetes.io/part-of: kube-flask
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      annotations:
        checksum/config: 5a90b387a514b1e5
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: hosts
        kubectl.kubernetes.io/default-container: pgpool
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: pgpool
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: pgpool
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: pgpool
                  app.kubernetes.io/part-of: kube-flask
              matchLabelKeys:
                - pod-template-hash
              topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: true
      containers:
        - env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          image: kube-flask/pgpool:0.17.0
          imagePullPolicy: Never
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /livez
              port: agent
            periodSeconds: 5
            timeoutSeconds: 5
          name: pgpool
          ports:
            - containerPort: 5432
              name: postgres
            - containerPort: 8008
              name: agent
            - containerPort: 5433
              name: read
            - containerPort: 6432
              name: pooled
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /readyz
              port: agent
            periodSeconds: 1
            timeoutSeconds: 2
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 256Mi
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
            - mountPath: /etc/kube-flask/config
              name: config
              readOnly: true
            - mountPath: /etc/kube-flask/secrets
              name: secrets
              readOnly: true
            - mountPath: /run/pgpool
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
          image: kube-flask/pgpool:0.17.0
          imagePullPolicy: Never
          name: hosts
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 256Mi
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
      serviceAccountName: pgpool
      terminationGracePeriodSeconds: 30
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 30
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 30
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: pgpool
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
                    - key: monitor-password
                      path: monitor-password
                    - key: pcp-password
                      path: pcp-password
                    - key: read-token
                      path: read-token
                  name: kube-flask
              - secret:
                  items:
                    - key: rotation
                      path: rotation
                    - key: monitor-twin-password
                      path: monitor-twin-password
                    - key: other-read-token
                      path: other-read-token
                  name: kube-flask
                  optional: true
        - emptyDir:
            medium: Memory
            sizeLimit: 16Mi
          name: run
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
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
