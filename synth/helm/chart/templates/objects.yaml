{{- /*
The manifests are data that Helm never evaluates, because settings and alerts may contain template syntax.
There are no named templates, because all charts of a release would share them.
*/}}
{{- $index := .Files.Get "index.json" | fromJson }}
{{- if not $index.files }}
  {{- fail "index.json is missing or damaged; check .helmignore, and run `kube-flask synth --format helm` again" }}
{{- end }}

{{- $registry := .Values.imageRegistry | default $index.registry | toString }}
{{- $pullSecrets := list }}
{{- $given := .Values.imagePullSecrets | default list }}
{{- range ternary $given (list nil) (kindIs "slice" $given) }}
  {{- $name := . }}
  {{- if and (kindIs "map" .) (eq (len .) 1) }}{{ $name = .name }}{{ end }}
  {{- if not (and (kindIs "string" $name) (regexMatch "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$" (toString $name))) }}
    {{- fail (printf "imagePullSecrets is %s; write a list with the names of Secrets" (toJson $given)) }}
  {{- end }}
  {{- $pullSecrets = append $pullSecrets (dict "name" $name) }}
{{- end }}

{{- /* Each key is replaced wherever it occurs. */}}
{{- $replaced := dict $index.namespace .Release.Namespace }}
{{- $digest := list .Release.Namespace $index.name | compact | join "/" | sha256sum | trunc 16 }}
{{- $_ := set $replaced $index.dashboard (printf "kube-flask-%s" $digest) }}
{{- if or $pullSecrets (ne $registry $index.registry) }}
  {{- /* A Job cannot be changed, so the hash at the end of its name must cover the values. */}}
  {{- range $index.jobs }}
    {{- $hash := list . $registry $pullSecrets | toJson | sha256sum | trunc 10 }}
    {{- $_ := set $replaced . (regexReplaceAll "[0-9a-f]{10}$" . $hash) }}
  {{- end }}
{{- end }}

{{- range $file := $index.files }}
  {{- range $.Files.Get $file | replace "\r\n" "\n" | splitList "\n---\n" }}
    {{- /* In JSON every string has quotes, so a namespace such as 123 or no stays a string. */}}
    {{- $text := printf "%s\n" . | fromYaml | toJson }}
    {{- range $old, $new := $replaced }}{{ $text = replace $old $new $text }}{{ end }}
    {{- $object := fromJson $text }}
    {{- if not $object.kind }}
      {{- /* Helm would delete the objects that are left out. */}}
      {{- fail (printf "%s is missing or damaged; check .helmignore, and run `kube-flask synth --format helm` again" $file) }}
    {{- end }}

    {{- $pod := $object.spec | default dict }}
    {{- $pod = dig "jobTemplate" "spec" $pod $pod }}
    {{- $pod = dig "template" "spec" $pod $pod }}
    {{- if $pod.containers }}
      {{- range concat $pod.containers ($pod.initContainers | default list) }}
        {{- if and (ne $registry $index.registry) (has .image $index.images) }}
          {{- $_ := set . "image" (trimPrefix $index.registry .image | print $registry) }}
          {{- $_ := set . "imagePullPolicy" $index.pullPolicy }}
        {{- end }}
      {{- end }}
      {{- with $pullSecrets }}
        {{- $_ := set $pod "imagePullSecrets" (concat ($pod.imagePullSecrets | default list) . | uniq) }}
      {{- end }}
    {{- end }}

    {{- /* Helm removes this phrase from its output, and the line break at the end of a document. JSON escapes both. */}}
    {{- $yaml := toYaml $object }}
    {{- $isExact := and (not (contains "<no value>" $yaml)) (eq (trim $yaml | fromYaml | toJson) (toJson $object)) }}
---
{{ ternary $yaml (toJson $object) $isExact }}
  {{- end }}
{{- end }}
