{{- /* With --reuse-values, a release from an older chart lacks these values. */ -}}
{{- $outbox := .Values.outbox | default dict -}}
{{- if $outbox.enabled -}}
{{- $client := list . "outbox" -}}
{{- $database := $outbox.database | default dict -}}
{{- $secrets := dict "client" (dig "client" "secretName" "" $outbox) "database-ca" ($database.caSecretName | default "") -}}
{{- if not $database.secretName -}}
  {{- fail "outbox.enabled needs outbox.database.secretName" -}}
{{- end -}}
{{- if and .Values.tls.secretName (not $secrets.client) -}}
  {{- fail "with tls, outbox.enabled needs outbox.client.secretName" -}}
{{- end -}}
{{- $access := include "oncemq.client.access" (list . $secrets "client") | fromYaml -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "oncemq.name" . }}-outbox
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.client.labels" $client | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 2 $outbox }}
  selector:
    matchLabels: {{- include "oncemq.client.selector" $client | nindent 6 }}
  template:
    metadata: {{- include "oncemq.client.podMetadata" $client | nindent 6 }}
    spec:
      {{- include "oncemq.client.podSpec" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "oncemq.client.selector" $client | nindent 20 }}
      containers:
        - name: relay
          {{- include "oncemq.client.container" . | nindent 10 }}
          args:
            - outbox
            - run
            - --bootstrap={{ include "oncemq.serviceHost" . }}:9092
            - --metrics-listen=:9646
            - --metrics-token-file=/etc/oncemq/metrics/token
            {{- with $access.config }}
            - --command-config={{ . }}
            {{- end }}
            {{- with $outbox.table }}
            - {{ printf "--table=%s" . | quote }}
            {{- end }}
            {{- range $outbox.extraArgs }}
            - {{ quote . }}
            {{- end }}
          # Not --db: a URL may hold the password, and every user of the host can read a command line.
          env:
            {{- range $variable, $key := dict "PGHOST" "host" "PGPORT" "port" "PGDATABASE" "dbname" "PGUSER" "user" "PGPASSWORD" "password" }}
            - name: {{ $variable }}
              valueFrom:
                secretKeyRef: {name: {{ quote $database.secretName }}, key: {{ $key }}, optional: {{ eq $key "port" }}}
            {{- end }}
            - {name: PGSSLMODE, value: {{ $database.sslMode | default "verify-full" | quote }}}
            {{- if $database.caSecretName }}
            - {name: PGSSLROOTCERT, value: /etc/oncemq/database-ca/ca.crt}
            {{- end }}
            {{- with $outbox.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # There are no probes. The relay retries by itself, and no Service waits for it.
          ports:
            - {name: metrics, containerPort: 9646}
          resources: {{- $outbox.resources | default dict | toYaml | nindent 12 }}
          {{- include "oncemq.client.volumeMounts" $access | nindent 10 }}
      {{- include "oncemq.client.volumes" $access | nindent 6 }}
{{ include "oncemq.client.podMonitor" $client }}
{{- end }}
