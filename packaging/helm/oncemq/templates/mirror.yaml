{{- /* With --reuse-values, a release from an older chart lacks these values. */ -}}
{{- $mirror := .Values.mirror | default dict -}}
{{- if $mirror.enabled -}}
{{- $client := list . "copier" -}}
{{- $bootstrap := dig "source" "bootstrap" "" $mirror -}}
{{- $secrets := dict "source" (dig "source" "secretName" "" $mirror) "destination" (dig "destination" "secretName" "" $mirror) -}}
{{- if not (or $bootstrap $secrets.source) -}}
  {{- fail "mirror.enabled needs mirror.source.bootstrap or mirror.source.secretName" -}}
{{- end -}}
{{- if and .Values.tls.secretName (not $secrets.destination) -}}
  {{- fail "with tls, mirror.enabled needs mirror.destination.secretName" -}}
{{- end -}}
{{- $access := include "oncemq.client.access" (list . $secrets "destination") | fromYaml -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "oncemq.name" . }}-copier
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.client.labels" $client | nindent 4 }}
spec:
  # Two copiers may overlap during an update.
  replicas: 1
  selector:
    matchLabels: {{- include "oncemq.client.selector" $client | nindent 6 }}
  template:
    metadata: {{- include "oncemq.client.podMetadata" $client | nindent 6 }}
    spec:
      {{- include "oncemq.client.podSpec" . | nindent 6 }}
      containers:
        - name: copier
          {{- include "oncemq.client.container" . | nindent 10 }}
          args:
            - mirror
            - run
            - --bootstrap={{ include "oncemq.serviceHost" . }}:9092
            - --metrics-listen=:9645
            - --metrics-token-file=/etc/oncemq/metrics/token
            {{- with $bootstrap }}
            - {{ printf "--from=%s" . | quote }}
            {{- end }}
            {{- if $secrets.source }}
            - --from-config=/etc/oncemq/source/client.properties
            {{- end }}
            {{- with $access.config }}
            - --command-config={{ . }}
            {{- end }}
            {{- with $mirror.topics }}
            - {{ printf "--topics=%s" . | quote }}
            {{- end }}
            {{- with $mirror.groups }}
            - {{ printf "--groups=%s" . | quote }}
            {{- end }}
            {{- if $mirror.acls }}
            - --acls
            {{- end }}
            {{- range $mirror.extraArgs }}
            - {{ quote . }}
            {{- end }}
          # There are no probes. The copier retries by itself, and no Service waits for it.
          ports:
            - {name: metrics, containerPort: 9645}
          resources: {{- $mirror.resources | default dict | toYaml | nindent 12 }}
          {{- include "oncemq.client.volumeMounts" $access | nindent 10 }}
      {{- include "oncemq.client.volumes" $access | nindent 6 }}
{{ include "oncemq.client.podMonitor" $client }}
{{- end }}
