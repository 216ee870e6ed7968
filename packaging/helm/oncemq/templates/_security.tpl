{{/*
Renders as YAML what protects the cluster:

  mechanisms               the SASL mechanisms of the Kafka listeners
  admin, cluster, metrics  the name of each Secret, or "" if the release does without it
  generated                those of the three Secrets that the values do not name

The result depends only on the values, so that it is the same with and without access to the
cluster. With --reuse-values, a release from an older chart lacks allowAnonymous and
monitoring.tokenSecretName.
*/}}
{{- define "oncemq.security" -}}
{{- $v := .Values -}}
{{- $security := dict "admin" $v.admin.secretName "cluster" $v.clusterSecret.secretName "metrics" $v.monitoring.tokenSecretName -}}
{{- $generated := dict -}}
{{- range ternary (list "metrics") (list "admin" "cluster" "metrics") (eq (toString $v.allowAnonymous) "true") -}}
  {{- if not (get $security .) -}}
    {{- $_ := set $generated . (printf "%s-%s" (include "oncemq.name" $) .) -}}
  {{- end -}}
{{- end -}}
{{- $mechanisms := $v.sasl.mechanisms | default (ternary (list "SCRAM-SHA-512") list (not $v.allowAnonymous)) -}}
{{- merge (dict "mechanisms" $mechanisms "generated" $generated) $generated $security | toYaml -}}
{{- end }}

{{/*
Rejects an upgrade that would add a generated password or cluster secret to a running cluster. The
Job of secrets.yaml decides the same, also where lookup finds nothing. This check only lets Helm
print the reason. It also rejects an upgrade that would take a generated one away.
*/}}
{{- define "oncemq.checkRunningCluster" -}}
{{- $security := include "oncemq.security" . | fromYaml -}}
{{- $generated := $security.generated -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "oncemq.name" .) -}}
  {{- $mounted := list -}}
  {{- range dig "spec" "template" "spec" "volumes" list . -}}
    {{- $mounted = append $mounted (dig "secret" "secretName" "" .) -}}
  {{- end -}}
  {{- range omit $generated "metrics" -}}
    {{- if not (has . $mounted) -}}
      {{- fail (printf "the cluster runs without the Secret %s, and adding it would lock out clients or nodes: set allowAnonymous: true, and then follow docs/reference/kubernetes.md#add-security-later" .) -}}
    {{- end -}}
  {{- end -}}
  {{- range list "admin" "cluster" -}}
    {{- $secret := printf "%s-%s" (include "oncemq.name" $) . -}}
    {{- if and (has $secret $mounted) (not (get $security .)) -}}
      {{- fail (printf "the cluster uses the Secret %s, and allowAnonymous would remove it: name it in admin.secretName or clusterSecret.secretName" $secret) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* How a PodMonitor's endpoint sends the token for /metrics. */}}
{{- define "oncemq.metricsAuthorization" -}}
authorization:
  credentials: {name: {{ (include "oncemq.security" . | fromYaml).metrics | quote }}, key: token}
{{- end }}
