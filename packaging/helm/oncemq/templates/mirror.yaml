{{- /* With --reuse-values, a release from an older chart lacks these values. */ -}}
{{- $mirror := .Values.mirror | default dict -}}
{{- if $mirror.enabled -}}
{{- $name := printf "%s-copier" (include "oncemq.name" .) -}}
{{- $bootstrap := dig "source" "bootstrap" "" $mirror -}}
{{- $secrets := dict "source" (dig "source" "secretName" "" $mirror) "destination" (dig "destination" "secretName" "" $mirror) -}}
{{- if not (or $bootstrap $secrets.source) -}}
  {{- fail "mirror.enabled needs mirror.source.bootstrap or mirror.source.secretName" -}}
{{- end -}}
{{- if and (or .Values.tls.secretName .Values.sasl.mechanisms) (not $secrets.destination) -}}
  {{- fail "with tls or sasl, mirror.enabled needs mirror.destination.secretName" -}}
{{- end -}}
{{- /* Another name keeps the pod out of the brokers' Services, PodMonitor and disruption budget. */ -}}
{{- $selector := merge (dict "app.kubernetes.io/name" "oncemq-copier") (include "oncemq.selector" . | fromYaml) -}}
{{- $labels := merge dict $selector (include "oncemq.labels" . | fromYaml) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  # Two copiers may overlap during an update.
  replicas: 1
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $selector .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: copier
          image: {{ include "oncemq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - mirror
            - run
            - --bootstrap={{ include "oncemq.serviceHost" . }}:9092
            - --metrics-listen=:9645
            {{- with $bootstrap }}
            - {{ printf "--from=%s" . | quote }}
            {{- end }}
            {{- if $secrets.source }}
            - --from-config=/etc/oncemq/source/client.properties
            {{- end }}
            {{- if $secrets.destination }}
            - --command-config=/etc/oncemq/destination/client.properties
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
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
      {{- if values $secrets | compact }}
          volumeMounts:
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/oncemq/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
      volumes:
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
      {{- end }}
{{- if .Values.monitoring.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge dict $labels .Values.monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ quote .Values.monitoring.podMonitor.interval }}
      relabelings:
        # The alert rules recognize a copier by the start of its job.
        - {action: replace, targetLabel: job, replacement: "oncemq-copier/{{ .Release.Namespace }}/{{ .Release.Name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
