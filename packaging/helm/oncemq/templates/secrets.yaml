{{- /*
A hook generates the Secrets that the values do not name. It runs before Helm or Argo CD changes
anything else, so its failure restarts no pod. Its rights are removed when it has succeeded.
*/ -}}
{{- $name := include "oncemq.name" . -}}
{{- with $generated := (include "oncemq.security" . | fromYaml).generated -}}
{{- $claims := list -}}
{{- range $i := until (int $.Values.founders) -}}
  {{- $claims = append $claims (printf "data-%s-%d" $name $i) -}}
{{- end -}}
{{- $args := list "create-secrets" (printf "--statefulset=%s" $name) (printf "--claims=%s" (join "," $claims)) -}}
{{- range $flag, $secret := $generated -}}
  {{- $args = append $args (printf "--%s=%s" $flag $secret) -}}
{{- end -}}
{{- /* Kubernetes cannot limit "create" to names. */ -}}
{{- $rules := list
  (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "create"))
  (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "get") "resourceNames" (values $generated | sortAlpha))
  (dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "get") "resourceNames" $claims)
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "get") "resourceNames" (list $name)) -}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $job := dict "context" $ "suffix" "secrets" "args" $args "rules" $rules "annotations" (merge (dict "helm.sh/hook-weight" "-2") $hook) -}}
{{ include "oncemq.job.account" $job }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-secrets
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "oncemq.client.labels" (list $ "secrets") | nindent 4 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
    # Before the hook of _upgrade.tpl, which deletes the StatefulSet.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command retries by itself, and a refusal is final.
  backoffLimit: 0
  # For tools that ignore hooks, and cannot change a Job.
  ttlSecondsAfterFinished: 3600
  template:
    # A service mesh's sidecar would keep the Job from ending.
    {{- $noSidecar := dict "labels" (dict "sidecar.istio.io/inject" "false") "annotations" (dict "linkerd.io/inject" "disabled") }}
    metadata: {{- merge $noSidecar (include "oncemq.client.podMetadata" (list $ "secrets") | fromYaml) | toYaml | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "oncemq.job.podSpec" $job | nindent 6 }}
{{- end }}
