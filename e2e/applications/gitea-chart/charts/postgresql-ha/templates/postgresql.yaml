{{- $name := printf "%s-postgresql" (include "old.name" .) }}
{{- $labels := printf "%s, app.kubernetes.io/component: postgresql" (include "old.labels" .) }}
{{- $selector := printf "%s, app.kubernetes.io/component: postgresql, role: data" (include "old.selector" .) }}
{{- $own := .Values.postgresql }}
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
data:
  postgres-password: {{ b64enc $own.postgresPassword }}
  password: {{ .Values.global.postgresql.password | default $own.password | b64enc }}
  repmgr-password: {{ b64enc $own.repmgrPassword }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}-extended-configuration, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
data: {override.conf: {{ quote $own.extendedConf }}}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }} }}
spec:
  ports: [{name: {{ .Values.service.portName }}, port: 5432, targetPort: postgresql, protocol: TCP}]
  selector: { {{ $selector }} }
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-headless, namespace: {{ .Release.Namespace }}, labels: { {{ include "old.labels" . }} }}
spec:
  clusterIP: None
  ports: [{name: {{ .Values.service.portName }}, port: 5432, targetPort: postgresql, protocol: TCP}]
  selector: { {{ $selector }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}, namespace: {{ .Release.Namespace }}, labels: { {{ $labels }}, role: data }}
spec:
  replicas: {{ $own.replicaCount }}
  podManagementPolicy: Parallel
  serviceName: {{ $name }}-headless
  selector: {matchLabels: { {{ $selector }} }}
  template:
    metadata: {labels: { {{ $labels }}, role: data }}
    spec:
      securityContext: {fsGroup: 999}
      containers:
        - name: postgresql
          image: {{ $own.image.registry }}/{{ $own.image.repository }}:{{ $own.image.tag }}
          command: [bash, -ec, {{ .Files.Get "files/postgresql.sh" | toJson }}]
          env:
            - {name: PGDATA, value: /bitnami/postgresql/data}
            - {name: POSTGRES_POSTGRES_PASSWORD_FILE, value: /opt/bitnami/postgresql/secrets/postgres-password}
            - {name: POSTGRES_USER, value: {{ include "old.user" . }}}
            - {name: POSTGRES_PASSWORD_FILE, value: /opt/bitnami/postgresql/secrets/password}
            - {name: POSTGRES_DB, value: {{ include "old.database" . }}}
            - {name: POSTGRESQL_PORT_NUMBER, value: "5432"}
            - {name: REPMGR_PRIMARY_HOST, value: {{ include "old.primary" . }}}
            - {name: REPMGR_PASSWORD_FILE, value: /opt/bitnami/postgresql/secrets/repmgr-password}
            {{- range $own.extraEnvVars }}
            - {{ toJson . }}
            {{- end }}
          ports: [{name: postgresql, containerPort: 5432, protocol: TCP}]
          {{- $query := `PGPASSWORD=$(< $POSTGRES_PASSWORD_FILE) psql -w -U $POSTGRES_USER -d $POSTGRES_DB -h 127.0.0.1 -c "SELECT 1"` }}
          livenessProbe: {{ include "old.probe" (list $own.customLivenessProbe $own.livenessProbe "pg_isready -U postgres -h 127.0.0.1") }}
          readinessProbe: {{ include "old.probe" (list $own.customReadinessProbe $own.readinessProbe $query) }}
          resources: {requests: {cpu: 100m, memory: 256Mi}}
          volumeMounts:
            - {name: data, mountPath: /bitnami/postgresql}
            - {name: postgresql-extended-config, mountPath: /bitnami/postgresql/conf/conf.d/}
            - {name: postgresql-creds, mountPath: /opt/bitnami/postgresql/secrets}
      volumes:
        - {name: postgresql-extended-config, configMap: {name: {{ $name }}-extended-configuration}}
        - {name: postgresql-creds, secret: {secretName: {{ $name }}}}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: {{ .Values.persistence.size }}}}}
