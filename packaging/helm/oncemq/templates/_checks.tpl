{{/* Rejects values that would lose a majority, split the cluster or leave it open. */}}
{{- define "oncemq.check" -}}
{{- $v := .Values -}}
{{- $security := include "oncemq.security" . | fromYaml -}}
{{- if lt (int $v.replicas) (int $v.founders) -}}
  {{- fail "replicas must be at least founders; for a new single node, set both to 1" -}}
{{- end -}}
{{- if eq (int $v.replicas) 2 -}}
  {{- fail "two nodes tolerate no failure: set replicas to 1, or to at least 3" -}}
{{- end -}}
{{- if and $security.mechanisms (not (and $security.cluster $security.admin)) -}}
  {{- fail "with allowAnonymous, sasl.mechanisms needs clusterSecret.secretName and admin.secretName" -}}
{{- end -}}
{{- if and $security.admin (not (without $security.mechanisms "OAUTHBEARER")) -}}
  {{- fail "the admin needs sasl.mechanisms with SCRAM or PLAIN to log in" -}}
{{- end -}}
{{- if and (has "PLAIN" $v.sasl.mechanisms) (not $v.tls.secretName) -}}
  {{- fail "the SASL mechanism PLAIN needs tls.secretName" -}}
{{- end -}}
{{- if and $v.http.login (not (and $v.tls.secretName $security.mechanisms)) -}}
  {{- fail "http.login needs tls.secretName and sasl.mechanisms" -}}
{{- end -}}
{{- include "oncemq.checkRunningCluster" . -}}

{{- /*
A decommissioned node exits, so a pod that stays ready is still a member. Kubernetes takes several
seconds to report the exit, so a ready pod is polled for 20 s. Templates have neither a while loop
nor sleep, so each lookup follows the previous one. `helm template` finds no pods.
*/ -}}
{{- $name := include "oncemq.name" . -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 -}}
{{- $deadline := now | dateModify "20s" -}}
{{- range $i := untilStep (int $v.replicas) (int $running) 1 -}}
  {{- $pod := printf "%s-%d" $name $i -}}
  {{- $ready := true -}}
  {{- range until 100000 -}}
    {{- $ready = false -}}
    {{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list -}}
      {{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) -}}
    {{- end -}}
    {{- if or (not $ready) (now.After $deadline) }}{{ break }}{{ end -}}
  {{- end -}}
  {{- if $ready -}}
    {{- fail (printf "pod %s is still a node of the cluster: run `oncemq node decommission` before you lower replicas" $pod) -}}
  {{- end -}}
{{- end -}}
{{- end }}
