{{/*
Renders the external access as YAML, or nothing if it is off. The result is .Values.external with
its defaults, and with one complete entry in "pods" for each pod.

All pods share one template, and the image has no shell, so each pod reads its addresses from its own
file in a ConfigMap. Only a pod knows the IP address of its Kubernetes node. With "useHostIP" it
advertises that address with the port on which it listens, so a pod listens on its node port.
*/}}
{{- define "oncemq.external" -}}
{{- $given := .Values.external | default dict -}}
{{- if $given.enabled -}}
{{- /* With --reuse-values, a release from an older chart lacks the defaults. */ -}}
{{- $e := merge (deepCopy $given) (dict "type" "LoadBalancer" "port" 9094 "firstNodePort" 30094 "pods" list) -}}
{{- $isNodePort := eq $e.type "NodePort" -}}
{{- $pods := list -}}
{{- $useHostIP := $isNodePort -}}
{{- range $i := until (int .Values.replicas) -}}
  {{- $own := dict -}}
  {{- if lt $i (len $e.pods) }}{{ $own = index $e.pods $i }}{{ end -}}
  {{- $name := printf "%s-%d" (include "oncemq.name" $) $i -}}
  {{- $port := ternary ($own.nodePort | default (add $e.firstNodePort $i)) $e.port $isNodePort | int -}}
  {{- $host := $own.advertisedHost | default (ternary "" (printf "%s.%s" $name $e.domain) (empty $e.domain)) | default $own.loadBalancerIP | default "" -}}
  {{- $useHostIP = and $useHostIP (not $host) -}}
  {{- $address := printf (ternary "[%s]:%d" "%s:%d" (contains ":" $host)) $host ($own.advertisedPort | default $port | int) -}}
  {{- $pod := dict "name" $name "host" $host "address" $address "port" $port "targetPort" (ternary $port 9094 $isNodePort) -}}
  {{- $pods = append $pods (merge $pod $own) -}}
{{- end -}}
{{- $_ := set $e "pods" $pods -}}
{{- $_ := set $e "useHostIP" $useHostIP -}}
{{- $_ := set $e "tlsSecretName" ($e.tlsSecretName | default .Values.tls.secretName) -}}
{{- toYaml $e -}}
{{- end -}}
{{- end }}

{{/* Rejects external access that is open by accident, or with which clients would miss a node. */}}
{{- define "oncemq.checkExternal" -}}
{{- $v := .Values -}}
{{- $security := include "oncemq.security" . | fromYaml -}}
{{- with $e := include "oncemq.external" . | fromYaml -}}
{{- if not (or $security.mechanisms $e.allowUnauthenticated) -}}
  {{- fail "external access needs sasl.mechanisms; to let everyone who reaches it read and change all data, set external.allowUnauthenticated" -}}
{{- end -}}
{{- if not (or $e.tlsSecretName $e.allowPlaintext) -}}
  {{- fail "external access needs tls.secretName or external.tlsSecretName; to send records unencrypted, set external.allowPlaintext" -}}
{{- end -}}

{{- $extras := toJson (list $v.extraArgs $v.extraEnv) -}}
{{- if regexMatch `"--config[="]|"ONCEMQ_CONFIG"` $extras -}}
  {{- fail "external access uses the broker's configuration file: replace --config or ONCEMQ_CONFIG with settings and extraArgs" -}}
{{- end -}}
{{- if and (has "OAUTHBEARER" $v.sasl.mechanisms) (not (regexMatch `(?i)external[._]oauth[-_]jwks` $extras)) -}}
  {{- fail "with OAUTHBEARER, repeat each --oauth flag for the external listener in extraArgs, as in --listener=external.oauth-jwks=URL" -}}
{{- end -}}

{{- $isNodePort := eq $e.type "NodePort" -}}
{{- if and $isNodePort (or $e.loadBalancerSourceRanges $e.loadBalancerClass) -}}
  {{- fail "external.loadBalancerSourceRanges and external.loadBalancerClass have no effect with external.type=NodePort" -}}
{{- end -}}

{{- $taken := dict -}}
{{- range $i, $pod := $e.pods -}}
  {{- $entry := printf "external.pods[%d]" $i -}}
  {{- if and $isNodePort $pod.loadBalancerIP -}}
    {{- fail (printf "%s.loadBalancerIP has no effect with external.type=NodePort" $entry) -}}
  {{- else if and (not $isNodePort) $pod.nodePort -}}
    {{- fail (printf "%s.nodePort needs external.type=NodePort" $entry) -}}
  {{- else if and (not $pod.host) (or (not $e.useHostIP) $pod.advertisedPort) -}}
    {{- fail (printf "pod %s has no external address: set external.domain or %s.advertisedHost" $pod.name $entry) -}}
  {{- else if gt (int $pod.port) 65535 -}}
    {{- fail (printf "the node port of pod %s is above 65535: lower external.firstNodePort" $pod.name) -}}
  {{- end -}}

  {{- $claims := list (printf "the external address %s" (lower $pod.address)) -}}
  {{- if $isNodePort }}{{ $claims = prepend $claims (printf "the node port %d" (int $pod.port)) }}{{ end -}}
  {{- range $claims -}}
    {{- if hasKey $taken . -}}
      {{- fail (printf "pods %s and %s both have %s; each needs its own" (get $taken .) $pod.name .) -}}
    {{- end -}}
    {{- $_ := set $taken . $pod.name -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
