{{/* What the two Jobs share. Only their pods have access to the Kubernetes API. */}}

{{/*
A ServiceAccount with a Role. Takes a dict with the context, the Job's suffix, the Role's rules, and
optionally annotations.
*/}}
{{- define "oncemq.job.account" -}}
{{- $context := .context -}}
{{- $name := printf "%s-%s" (include "oncemq.name" $context) .suffix -}}
{{- $metadata := dict "name" $name "namespace" $context.Release.Namespace "labels" (include "oncemq.labels" $context | fromYaml) -}}
{{- with .annotations }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules: {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $context.Release.Namespace | quote }}}
{{- end }}

{{/* A pod's spec. Takes a dict with the context, the Job's suffix and the args of `oncemq chart`. */}}
{{- define "oncemq.job.podSpec" -}}
serviceAccountName: {{ include "oncemq.name" .context }}-{{ .suffix }}
{{ include "oncemq.client.placement" .context }}
containers:
  - name: {{ .suffix }}
    {{- include "oncemq.client.container" .context | nindent 4 }}
    args:
      - chart
      {{- toYaml .args | nindent 6 }}
      - --api-server=https://kubernetes.default.svc
      - --service-account=/var/run/secrets/kubernetes.io/serviceaccount
      - --namespace={{ .context.Release.Namespace }}
    resources:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {cpu: 500m, memory: 128Mi}
{{- end }}
