{{/*
What the Deployments of the copier and the outbox relay share. A template with a list takes the
context and the client's name, which is "copier" or "outbox". The Jobs use some of them too.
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
{{ include "oncemq.client.placement" . }}
{{- end }}

{{- define "oncemq.client.placement" -}}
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

{{/*
Renders as YAML how a client logs in to the cluster: "config" is the file with its properties, if it
needs one, and "volumes" has its volumes by their directory in /etc/oncemq. Takes a list of the
context, the names of the client's Secrets by directory, and the directory for this cluster's.
Without a Secret of its own, the client uses the admin's profile.
*/}}
{{- define "oncemq.client.access" -}}
{{- $context := first . -}}
{{- $own := last . -}}
{{- $security := include "oncemq.security" $context | fromYaml -}}
{{- $secrets := merge (dict "metrics" $security.metrics) (index . 1) -}}
{{- $volumes := dict -}}
{{- if get $secrets $own -}}
config: /etc/oncemq/{{ $own }}/client.properties
{{- else if $security.mechanisms -}}
config: /etc/oncemq/profiles/pod.properties
  {{- $_ := set $secrets "admin" $security.admin -}}
  {{- $_ := set $volumes "profiles" (dict "configMap" (dict "name" (printf "%s-profile" (include "oncemq.name" $context)))) -}}
{{- end -}}
{{- range $directory, $secret := $secrets -}}
  {{- if $secret -}}
    {{- $_ := set $volumes $directory (dict "secret" (dict "secretName" $secret "defaultMode" 0440)) -}}
  {{- end -}}
{{- end }}
volumes: {{ toJson $volumes }}
{{- end }}

{{/* These two take the result of oncemq.client.access. */}}
{{- define "oncemq.client.volumeMounts" -}}
volumeMounts:
  {{- range $name, $_ := .volumes }}
  - {name: {{ $name }}, mountPath: /etc/oncemq/{{ $name }}, readOnly: true}
  {{- end }}
{{- end }}

{{- define "oncemq.client.volumes" -}}
volumes:
  {{- range $name, $source := .volumes }}
  - {{ merge (dict "name" $name) $source | toJson }}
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
      {{- include "oncemq.metricsAuthorization" $context | nindent 6 }}
      relabelings:
        # The alert rules recognize the kind of client by the start of its job.
        - {action: replace, targetLabel: job, replacement: "oncemq-{{ last . }}/{{ $context.Release.Namespace }}/{{ $context.Release.Name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
