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
{{- $states := list -}}
{{- $unready := "" -}}
{{- $danger := "" -}}

{{- /* No pod may run after one that is not ready, because the controller begins at the end. */ -}}
{{- range $i := until (min .Values.replicas (dig "spec" "replicas" 0 $installed) | int) -}}
  {{- $pod := printf "%s-%d" $name $i -}}
  {{- $state := include "oncemq.podState" (list $ $pod) -}}
  {{- $states = append $states $state -}}
  {{- if and $unready (ne $state "down") -}}
    {{- $danger = printf "pod %s is not ready, and restarting %s too could take a majority down" $unready $pod -}}
  {{- else if ne $state "ready" -}}
    {{- $unready = $pod -}}
  {{- end -}}
{{- end -}}

{{- /* Two running pods may be a majority that serves, even if neither is ready. */ -}}
{{- $broken := and $installed (not (has "ready" $states)) (lt (len (without $states "down")) 2) -}}
{{- if and $danger (not $broken) -}}
  {{- fail (printf "%s: wait for the pod, or set updateStrategy=OnDelete to upgrade without restarting any" $danger) -}}
{{- end -}}

{{- $keepsClaims := eq (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "Retain" $installed) "Retain" -}}
{{- if and $broken $keepsClaims (gt (int .Values.replicas) 1) -}}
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

{{/* Renders "ready", "running" or "down". Takes a list of the context and the pod's name. */}}
{{- define "oncemq.podState" -}}
{{- $context := first . -}}
{{- $pod := lookup "v1" "Pod" $context.Release.Namespace (last .) -}}
{{- $state := "down" -}}

{{- /* An upgrade that turns waitForReplicas off is meant to pass a pod that runs but is behind. */ -}}
{{- $stopsWaiting := and (not $context.Values.waitForReplicas) (toJson $pod.spec | contains "/readyz?caught-up") -}}
{{- range dig "status" "containerStatuses" list $pod -}}
  {{- if and (eq .name "oncemq") .started -}}
    {{- $state = ternary "ready" "running" (and $stopsWaiting (not .ready)) -}}
  {{- end -}}
{{- end -}}

{{- range dig "status" "conditions" list $pod -}}
  {{- if and (eq .type "Ready") (eq .status "True") -}}
    {{- $state = "ready" -}}
  {{- end -}}
{{- end -}}

{{- if dig "metadata" "deletionTimestamp" "" $pod }}down{{ else }}{{ $state }}{{ end -}}
{{- end }}
