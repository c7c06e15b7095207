apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: migrate
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: migrate
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: migrate-882475a8b3
  namespace: kube-flask
spec:
  backoffLimit: 60
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: migrate
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: migrate
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: false
      containers:
        - command:
            - python3
            - -m
            - app
            - migrate
          env:
            - name: TODO_DSN
              value: postgresql+psycopg2://todo@pgpool-rw.kube-flask.svc.cluster.local:5432/todo?sslmode=prefer
            - name: TODO_PASSWORD_FILE
              value: /etc/kube-flask/secrets/todo-password
          image: kube-flask/todo:0.17.0
          imagePullPolicy: Never
          name: migrate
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
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      volumes:
        - name: secrets
          projected:
            defaultMode: 288
            sources:
              - secret:
                  items:
                    - key: todo-password
                      path: todo-password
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
