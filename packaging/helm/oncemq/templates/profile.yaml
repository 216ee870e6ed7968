{{- $tls := .Values.tls.secretName -}}
{{- $mechanism := without (include "oncemq.security" . | fromYaml).mechanisms "OAUTHBEARER" | first -}}
{{- if or $tls $mechanism -}}
# How the commands of `kubectl exec` connect, and a copier or relay without a Secret of its own. It
# holds no secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "oncemq.name" . }}-profile
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
data:
  pod.properties: |
    security.protocol={{ if $mechanism }}SASL_{{ end }}{{ ternary "PLAINTEXT" "SSL" (empty $tls) }}
    {{- if $tls }}
    ssl.ca.location=/etc/oncemq/tls/tls.crt
    {{- end }}
    {{- if $mechanism }}
    sasl.mechanism={{ $mechanism }}
    sasl.username={{ .Values.admin.user }}
    sasl.password.file=/etc/oncemq/admin/password
    {{- end }}
{{- end }}
