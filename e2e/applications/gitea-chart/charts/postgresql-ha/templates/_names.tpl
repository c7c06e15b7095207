{{- define "old.name" }}{{ .Release.Name }}-postgresql-ha{{ end }}

{{- define "old.user" }}{{ .Values.global.postgresql.username | default .Values.postgresql.username }}{{ end }}

{{- define "old.database" }}{{ coalesce .Values.global.postgresql.database .Values.postgresql.database "postgres" }}{{ end }}

{{- define "old.primary" -}}
{{ include "old.name" . }}-postgresql-0.{{ include "old.name" . }}-postgresql-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "old.selector" -}}
app.kubernetes.io/name: postgresql-ha, app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "old.labels" -}}
{{ include "old.selector" . }}, app.kubernetes.io/managed-by: Helm, helm.sh/chart: postgresql-ha-{{ .Chart.Version }}, app.kubernetes.io/version: {{ .Chart.AppVersion }}
{{- end }}

{{- /* Takes the custom probe, the standard probe's values, and the standard probe's shell command. */}}
{{- define "old.probe" }}
{{- $standard := dict "exec" (dict "command" (list "bash" "-ec" (index . 2))) | merge (omit (index . 1) "enabled") }}
{{- index . 0 | default (ternary $standard nil (index . 1).enabled) | toJson }}
{{- end }}
