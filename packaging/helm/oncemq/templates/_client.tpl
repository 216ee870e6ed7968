{{/*
What the Deployments of the copier and the outbox relay share. A template with a list takes the
context and the client's name, which is "copier" or "outbox".
*/}}

{{/* Another name keeps the pod out of the brokers' Services, PodMonitor and disruption budget. */}}
{{- define "oncemq.client.selector" -}}
{{ merge (dict "app.kubernetes.io/name" (printf "oncemq-%s" (last .))) (include "oncemq.selector" (first .) | fromYaml) | toYaml }}
{{- end }}

{{- define "oncemq.client.labels" -}}
{{ merge (include "oncemq.client.selector" . | fromYaml) (include "oncemq.labels" (first .) | fromYaml) | toYaml }}
{{- end }}

{{- define "oncemq.client.podMetadata" -}}
{{- $values := (first .).Values -}}
labels: {{- merge (include "oncemq.client.selector" . | fromYaml) $values.podLabels | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "oncemq.client.podSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "oncemq.client.container" -}}
image: {{ include "oncemq.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* These two take the names of Secrets, by their directory in /etc/oncemq. A name may be empty. */}}
{{- define "oncemq.client.volumeMounts" -}}
{{- if values . | compact -}}
volumeMounts:
  {{- range $volume, $secret := . }}
  {{- if $secret }}
  - {name: {{ $volume }}, mountPath: /etc/oncemq/{{ $volume }}, readOnly: true}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "oncemq.client.volumes" -}}
{{- if values . | compact -}}
volumes:
  {{- range $volume, $secret := . }}
  {{- if $secret }}
  - name: {{ $volume }}
    secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "oncemq.client.podMonitor" -}}
{{- $context := first . -}}
{{- if $context.Values.monitoring.podMonitor.enabled -}}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "oncemq.name" $context }}-{{ last . }}
  namespace: {{ $context.Release.Namespace | quote }}
  labels: {{- merge (include "oncemq.client.labels" . | fromYaml) $context.Values.monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "oncemq.client.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ quote $context.Values.monitoring.podMonitor.interval }}
      relabelings:
        # The alert rules recognize the kind of client by the start of its job.
        - {action: replace, targetLabel: job, replacement: "oncemq-{{ last . }}/{{ $context.Release.Namespace }}/{{ $context.Release.Name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
