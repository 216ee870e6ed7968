{{/*
Prepares a rolling update for the pods that are down. It renders nothing, renders a hook, or fails.

The StatefulSet controller replaces the pods from the last to the first, and waits until each new
pod is ready. With podManagementPolicy Parallel, it ignores the pods that it has not reached yet.
OrderedReady is no alternative: it starts a pod only once the previous one is ready, and no pod is
ready without a majority.
*/}}
{{- define "oncemq.prepareUpgrade" -}}
{{- $name := include "oncemq.name" . -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $anyUp := false -}}
{{- $down := "" -}}

{{- /* Pods may be down only at the end, where the controller begins. */ -}}
{{- range $i := until (min .Values.replicas (dig "spec" "replicas" 0 $installed) | int) -}}
  {{- $pod := printf "%s-%d" $name $i -}}
  {{- if not (include "oncemq.isUp" (list $ $pod)) -}}
    {{- $down = $pod -}}
  {{- else if $down -}}
    {{- fail (printf "pod %s is not ready, and restarting %s too could take a majority down: wait for the pod, or set updateStrategy=OnDelete to upgrade without restarting any" $down $pod) -}}
  {{- else -}}
    {{- $anyUp = true -}}
  {{- end -}}
{{- end -}}

{{- if and $installed (not $anyUp) -}}
# No pod is ready, so a rolling update would wait forever for its first pod, which has no majority.
# This empty hook has the StatefulSet's name, which makes Helm delete the StatefulSet with its pods.
# The upgrade then creates them again. The volume claims stay.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  replicas: 0
  serviceName: {{ $name }}-nodes
  selector:
    matchLabels: {{- include "oncemq.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "oncemq.selector" . | nindent 8 }}
    spec:
      containers:
        - name: unused
          image: {{ include "oncemq.image" . }}
{{- end -}}
{{- end }}

{{/* Renders "true" if a pod is up, or else nothing. Takes a list of the context and the pod's name. */}}
{{- define "oncemq.isUp" -}}
{{- $context := first . -}}
{{- $pod := lookup "v1" "Pod" $context.Release.Namespace (last .) -}}
{{- $up := false -}}
{{- range dig "status" "conditions" list $pod -}}
  {{- $up = or $up (and (eq .type "Ready") (eq .status "True")) -}}
{{- end -}}

{{- /* An upgrade that turns waitForReplicas off is meant to pass a pod that runs but is behind. */ -}}
{{- if and (not $context.Values.waitForReplicas) (toJson $pod.spec | contains "/readyz?caught-up") -}}
  {{- range dig "status" "containerStatuses" list $pod -}}
    {{- $up = or $up (and (eq .name "oncemq") .started (not .ready)) -}}
  {{- end -}}
{{- end -}}

{{- if and $up (not $pod.metadata.deletionTimestamp) }}true{{ end -}}
{{- end }}
