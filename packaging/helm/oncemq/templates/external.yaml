{{- include "oncemq.checkExternal" . -}}
{{- with $e := include "oncemq.external" . | fromYaml -}}
# The addresses of each pod's listener "external".
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "oncemq.name" $ }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" $ | nindent 4 }}
data:
  {{- range $e.pods }}
  {{ .name }}.toml: |
    [listener.external]
    listen = ":{{ .targetPort }}"
    {{- if not $e.useHostIP }}
    advertise = {{ quote .address }}
    {{- end }}
  {{- end }}
{{- range $pod := $e.pods }}
---
# A client must reach the leader of a partition, so each pod has its own Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod.name }}-ext
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" $ | nindent 4 }}
  {{- with merge dict ($pod.annotations | default dict) ($e.annotations | default dict) }}
  annotations: {{- toYaml . | replace "$(POD_NAME)" $pod.name | nindent 4 }}
  {{- end }}
spec:
  type: {{ $e.type }}
  {{- with $e.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $e.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $e.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $pod.loadBalancerIP }}
  loadBalancerIP: {{ quote . }}
  {{- end }}
  # A pod may lead some partitions while it is not ready because others still catch up.
  publishNotReadyAddresses: true
  selector: {{- include "oncemq.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod.name }}
  ports:
    - name: kafka
      appProtocol: tcp
      port: {{ $e.port }}
      targetPort: {{ $pod.targetPort }}
      {{- if eq $e.type "NodePort" }}
      nodePort: {{ $pod.port }}
      {{- end }}
{{- end }}
{{- end }}
