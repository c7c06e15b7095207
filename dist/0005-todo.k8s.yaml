apiVersion: v1
kind: Service
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: todo
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: todo
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: todo
  namespace: kube-flask
spec:
  ports:
    - name: http
      port: 80
      targetPort: http
  selector:
    app.kubernetes.io/name: todo
    app.kubernetes.io/part-of: kube-flask
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: todo
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: todo
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: todo
  namespace: kube-flask
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: todo
      app.kubernetes.io/part-of: kube-flask
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: todo
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: todo
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: todo
  namespace: kube-flask
spec:
  minReadySeconds: 5
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: todo
      app.kubernetes.io/part-of: kube-flask
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: todo
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: todo
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: todo
                  app.kubernetes.io/part-of: kube-flask
              matchLabelKeys:
                - pod-template-hash
              topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
        - env:
            - name: TODO_DSN
              value: postgresql+psycopg2://todo@pgpool-rw.kube-flask.svc.cluster.local:5432/todo?sslmode=prefer
            - name: TODO_PASSWORD_FILE
              value: /etc/kube-flask/secrets/todo-password
            - name: TODO_POOLED_PORT
              value: "6432"
            - name: TODO_READ_PORT
              value: "5433"
            - name: TODO_METRICS_PORT
              value: "9100"
            - name: TODO_WORKERS
              value: "2"
            - name: TODO_POOL_SIZE
              value: "6"
            - name: TODO_DRAIN_S
              value: "15"
            - name: TODO_GRACEFUL_S
              value: "30"
            - name: TODO_CLUSTER_MEMBERS
              value: postgres-0=postgres-0.postgres.kube-flask.svc.cluster.local:8008,postgres-1=postgres-1.postgres.kube-flask.svc.cluster.local:8008,postgres-2=postgres-2.postgres.kube-flask.svc.cluster.local:8008,postgres-3=postgres-3.postgres.kube-flask.svc.cluster.local:8008,postgres-4=postgres-4.postgres.kube-flask.svc.cluster.local:8008
            - name: TODO_CLUSTER_POOLS
              value: pgpool=pgpool-peers.kube-flask.svc.cluster.local:8008
            - name: TODO_CLUSTER_TOKEN_FILE
              value: /etc/kube-flask/secrets/read-token
          image: kube-flask/todo:0.17.0
          imagePullPolicy: Never
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          name: todo
          ports:
            - containerPort: 8000
              name: http
            - containerPort: 9100
              name: metrics
          readinessProbe:
            failureThreshold: 15
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 192Mi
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
              path: /healthz
              port: http
            periodSeconds: 1
            timeoutSeconds: 2
          volumeMounts:
            - mountPath: /etc/kube-flask/secrets
              name: secrets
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
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 55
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
              app.kubernetes.io/name: todo
              app.kubernetes.io/part-of: kube-flask
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - name: secrets
          projected:
            defaultMode: 288
            sources:
              - secret:
                  items:
                    - key: todo-password
                      path: todo-password
                    - key: read-token
                      path: read-token
                  name: kube-flask
              - secret:
                  items:
                    - key: rotation
                      path: rotation
                    - key: todo-twin-password
                      path: todo-twin-password
                  name: kube-flask
                  optional: true
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
