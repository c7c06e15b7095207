{{- $name := printf "%s-pgpool" (include "old.name" .) }}
{{- $labels := printf "%s, app.kubernetes.io/component: pgpool" (include "old.labels" .) }}
{{- $selector := printf "%s, app.kubernetes.io/component: pgpool" (include "old.selector" .) }}
{{- $own := .Values.pgpool }}
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
data:
  admin-password: {{ b64enc $own.adminPassword }}
  sr-check-password: {{ b64enc $own.srCheckPassword }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
spec:
  type: ClusterIP
  sessionAffinity: None
  ports:
    - {name: {{ .Values.service.portName }}, port: {{ .Values.service.ports.postgresql }}, targetPort: postgresql, protocol: TCP}
  selector: { {{ $selector }} }
---
# The real chart has no such Service, and fails over instead. The pod's DNS name would lead to its former address for 30 s.
apiVersion: v1
kind: Service
metadata: {name: {{ include "old.name" . }}-primary, namespace: {{ .Release.Namespace }}, labels: { {{ include "old.labels" . }} }}
spec:
  ports: [{name: postgresql, port: 5432, targetPort: postgresql, protocol: TCP}]
  selector: {statefulset.kubernetes.io/pod-name: {{ include "old.name" . }}-postgresql-0}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
spec:
  replicas: {{ $own.replicaCount }}
  selector: {matchLabels: { {{ $selector }} }}
  template:
    metadata: {labels: { {{ $labels }} }}
    spec:
      containers:
        - name: pgpool
          image: {{ $own.image.registry }}/{{ $own.image.repository }}:{{ $own.image.tag }}
          command: [bash, -ec, {{ .Files.Get "files/pgpool.sh" | toJson }}]
          env:
            - {name: PGPOOL_BACKEND_NODES, value: "0:{{ include "old.name" . }}-primary:5432,"}
            - {name: PGPOOL_POSTGRES_USERNAME, value: {{ include "old.user" . }}}
            - {name: PGPOOL_POSTGRES_PASSWORD_FILE, value: /opt/bitnami/pgpool/secrets/pgpool-password}
          ports: [{name: postgresql, containerPort: 5432, protocol: TCP}]
          {{- $query := printf `PGPASSWORD=$(< $PGPOOL_POSTGRES_PASSWORD_FILE) psql -U $PGPOOL_POSTGRES_USERNAME -d %s -h /tmp -tAc "SELECT 1"` (include "old.database" .) }}
          livenessProbe: {{ include "old.probe" (list $own.customLivenessProbe $own.livenessProbe "test -S /tmp/.s.PGSQL.9898") }}
          readinessProbe: {{ include "old.probe" (list $own.customReadinessProbe $own.readinessProbe $query) }}
          resources: {requests: {cpu: 100m, memory: 256Mi}}
          volumeMounts: [{name: postgresql-creds, mountPath: /opt/bitnami/pgpool/secrets}]
      volumes:
        - name: postgresql-creds
          secret: {secretName: {{ include "old.name" . }}-postgresql, items: [{key: password, path: pgpool-password}]}
