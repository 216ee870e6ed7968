{{/* The name of the StatefulSet. Kubernetes derives labels from it, which limits it to 52 characters. */}}
{{- define "oncemq.name" -}}
{{- $name := ternary .Release.Name (printf "%s-oncemq" .Release.Name) (contains "oncemq" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The host name of the client Service. */}}
{{- define "oncemq.serviceHost" -}}
{{ include "oncemq.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "oncemq.podDomain" -}}
{{ include "oncemq.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The peer addresses of the first pods. Takes a list of the context and their number. */}}
{{- define "oncemq.peers" -}}
{{- $context := first . -}}
{{- range $i := until (int (last .)) -}}
{{ if $i }},{{ end }}{{ include "oncemq.name" $context }}-{{ $i }}.{{ include "oncemq.podDomain" $context }}:9192
{{- end -}}
{{- end }}

{{- define "oncemq.image" -}}
{{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end }}

{{- define "oncemq.selector" -}}
app.kubernetes.io/name: oncemq
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "oncemq.labels" -}}
{{ include "oncemq.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/*
A file of packaging/monitoring, to which the chart has a symbolic link. Takes a list of the context
and the file's name. A checkout without symbolic links has the link's target as the content.
*/}}
{{- define "oncemq.file" -}}
{{- $content := (first .).Files.Get (last .) -}}
{{- if not (contains "\n" $content) -}}
  {{- fail (printf "the chart lacks %s: copy it from packaging/monitoring" (last .)) -}}
{{- end -}}
{{- $content -}}
{{- end }}
