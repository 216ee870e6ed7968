{{- /*
A Job records the cluster's ID in a ConfigMap, from which the pods take it when they start. Founders
that all lose their volumes then create no second cluster. The Job is no hook, because Helm would
wait for it until a node is ready.
*/ -}}
{{- if not .Values.clusterId -}}
{{- $name := include "oncemq.name" . -}}
{{- $configMap := printf "%s-id" $name -}}
{{- $readyz := printf "%s://%s:9644/readyz" (ternary "http" "https" (empty .Values.tls.secretName)) (include "oncemq.serviceHost" .) -}}
{{- $args := list "record-cluster-id" (printf "--readyz=%s" $readyz) (printf "--configmap=%s" $configMap) -}}
{{- $rules := list (dict "apiGroups" (list "") "resources" (list "configmaps") "verbs" (list "patch") "resourceNames" (list $configMap)) -}}
{{- $job := dict "context" . "suffix" "id" "args" $args "rules" $rules -}}
{{- $podMetadata := include "oncemq.client.podMetadata" (list . "id") -}}
{{- $podSpec := include "oncemq.job.podSpec" $job -}}
# The chart sets no data, so an upgrade leaves the ID alone.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $configMap }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
---
{{ include "oncemq.job.account" $job }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed or run again, so each version of it gets another name.
  name: {{ $name }}-id-{{ print .Release.Revision .Chart.Version $podMetadata $podSpec | sha256sum | trunc 7 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.client.labels" (list . "id") | nindent 4 }}
spec:
  # Each attempt waits 15 minutes for a ready node.
  backoffLimit: 500
  template:
    metadata: {{- $podMetadata | nindent 6 }}
    spec:
      restartPolicy: OnFailure
      {{- $podSpec | nindent 6 }}
{{- end }}
