{{- $name := include "oncemq.name" . -}}
{{- $labels := include "oncemq.labels" . | fromYaml -}}
{{- $monitoring := .Values.monitoring -}}
{{- if $monitoring.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge dict $labels $monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "oncemq.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ quote $monitoring.podMonitor.interval }}
      relabelings:
        # The alert rules need "oncemq" in the job. A pod keeps its name, but not its IP address.
        - {action: replace, targetLabel: job, replacement: "oncemq/{{ .Release.Namespace }}/{{ .Release.Name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ include "oncemq.serviceHost" . }}
        {{- with $monitoring.podMonitor.caSecretName }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
        {{- end }}
      {{- end }}
      {{- /* A node accepts a password from another pod only over TLS. */}}
      {{- with and .Values.tls.secretName $monitoring.podMonitor.loginSecretName }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- else }}
      {{- include "oncemq.metricsAuthorization" . | nindent 6 }}
      {{- end }}
{{- end }}
{{- if $monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge dict $labels $monitoring.labels | toYaml | nindent 4 }}
spec: {{- include "oncemq.file" (list . "alerts.yaml") | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge dict $labels $monitoring.dashboard.labels | toYaml | nindent 4 }}
data:
  oncemq.json: {{ include "oncemq.file" (list . "dashboard.json") | quote }}
{{- end }}
