{{- /* Refuse what the chart would otherwise ignore. A values.schema.json could not say where the settings are. */}}
{{- $index := .Files.Get "index.json" | fromJson }}
{{- $again := "and run `kube-flask synth --format helm` again" }}

{{- with omit .Values "imageRegistry" "imagePullSecrets" "global" "enabled" | keys | sortAlpha }}
  {{- fail (printf "%s has only the values imageRegistry and imagePullSecrets, not %s; change the settings in my.yaml, %s" $.Chart.Name (join ", " .) $again) }}
{{- end }}

{{- if and (hasKey .Values "enabled") (ne (toString .Values.enabled) "true") }}
  {{- fail (printf "enabled is not true, but Helm renders %s; write true or false, and give the dependency `condition: %s.enabled` in the parent's Chart.yaml" .Chart.Name .Chart.Name) }}
{{- end }}

{{- with .Values.imageRegistry }}
  {{- if not (and (kindIs "string" .) (regexMatch $index.registryPattern (toString .))) }}
    {{- fail (printf "imageRegistry is %s; write host[:port]/path in lower case, without a tag" (toJson .)) }}
  {{- end }}
{{- end }}

{{- if has .Release.Namespace $index.copyNamespaces }}
  {{- fail (printf "roles.NAME.namespaces names %s, the release's own namespace, which needs no copy; remove it from my.yaml, %s" .Release.Namespace $again) }}
{{- end }}

{{- /* All charts of a release share the map .Release, so each can see whether another has the same objects. */}}
{{- $key := printf "kube-flask/%s" $index.name }}
{{- if ne (get .Release $key | default .Template.BasePath) .Template.BasePath }}
  {{- fail (printf "%s is another copy of the same database; give each its own `name` in its my.yaml, %s" (get .Release $key | dir) $again) }}
{{- end }}
{{- $_ := set .Release $key .Template.BasePath }}
