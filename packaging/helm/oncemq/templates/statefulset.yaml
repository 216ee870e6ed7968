{{- include "oncemq.check" . -}}
{{- $name := include "oncemq.name" . -}}
{{- $host := printf "$(POD_NAME).%s" (include "oncemq.podDomain" .) -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secretName) -}}
{{- $security := include "oncemq.security" . | fromYaml -}}
{{- $secrets := pick $security "admin" "cluster" "metrics" | merge (dict "tls" .Values.tls.secretName) -}}
{{- $external := include "oncemq.external" . | fromYaml -}}
{{- $_ := set $secrets "external-tls" ($external.tlsSecretName | default "") -}}
{{- $annotations := .Values.podAnnotations -}}
{{- if $external -}}
  {{- /* A broker reads its addresses only at the start, so a change must restart the pods. */ -}}
  {{- $addresses := pick .Values.external "type" "domain" "port" "firstNodePort" "pods" | toJson | sha256sum -}}
  {{- $annotations = merge (dict "oncemq/external-addresses" $addresses) ($annotations | default dict) -}}
{{- end -}}
{{- $profile := or .Values.tls.secretName $security.mechanisms -}}
{{- /* With --reuse-values, a release from an older chart lacks this value. */ -}}
{{- $strategy := .Values.updateStrategy | default "RollingUpdate" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod is ready before a majority runs, and the first start needs all founders.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ $strategy }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {{- include "oncemq.selector" . | nindent 6 }}
  # Nothing in the template depends on replicas, so scaling restarts no pod.
  template:
    metadata:
      labels: {{- merge (include "oncemq.selector" . | fromYaml) (dict "oncemq/anti-affinity" .Values.antiAffinity) .Values.podLabels | toYaml | nindent 8 }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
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
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "oncemq.selector" . | nindent 18 }}
                # A running pod's rule also binds new pods. Without this exception, pods that are
                # added with "preferred" would stay pending, and block the update of the old ones.
                matchExpressions:
                  - {key: oncemq/anti-affinity, operator: NotIn, values: [preferred]}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "oncemq.selector" $ | nindent 20 }}
            {{- end }}
      containers:
        - name: oncemq
          image: {{ include "oncemq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --data=/data
            # A pod binds all its addresses, because its name may not resolve yet.
            - --listen=:9092
            - --advertise={{ $host }}:9092
            - --http=:9644
            - --peer-listen=:9192
            - --peer-advertise={{ $host }}:9192
            - --founders={{ include "oncemq.peers" (list . .Values.founders) }}
            # With --join, a later pod becomes a new node, and an empty volume replaces the lost one.
            # An only founder needs the addresses of two later pods for that.
            - --join={{ include "oncemq.peers" (list . (max 3 .Values.founders)) }}
            {{- with .Values.clusterId }}
            - --cluster-id={{ . }}
            {{- end }}
            - --metrics-token-file=/etc/oncemq/metrics/token
            {{- if .Values.allowAnonymous }}
            - --allow-anonymous
            {{- end }}
            {{- if $secrets.cluster }}
            - --cluster-secret-file=/etc/oncemq/cluster/secret
            {{- end }}
            {{- if $secrets.tls }}
            - --tls-cert=/etc/oncemq/tls/tls.crt
            - --tls-key=/etc/oncemq/tls/tls.key
            - --http-tls-cert=/etc/oncemq/tls/tls.crt
            - --http-tls-key=/etc/oncemq/tls/tls.key
            {{- end }}
            {{- with $security.mechanisms }}
            - --sasl={{ join "," . }}
            - {{ printf "--bootstrap-user=%s" $.Values.admin.user | quote }}
            - --bootstrap-password-file=/etc/oncemq/admin/password
            {{- end }}
            {{- if $external }}
            - --config=/etc/oncemq/external/$(POD_NAME).toml
            {{- if $external.useHostIP }}
            # Port 0 stands for the port on which the pod listens, which is its node port.
            - --listener=external.advertise=[$(HOST_IP)]:0
            {{- end }}
            {{- if $external.tlsSecretName }}
            - --listener=external.tls-cert=/etc/oncemq/external-tls/tls.crt
            - --listener=external.tls-key=/etc/oncemq/external-tls/tls.key
            {{- end }}
            {{- with $security.mechanisms }}
            - --listener=external.sasl={{ join "," . }}
            {{- end }}
            {{- end }}
            {{- if .Values.http.login }}
            - --http-auth
            {{- end }}
            {{- if not .Values.http.console }}
            - --no-console
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            {{- /* Helm prints a large number with an exponent, and toJson does not. */}}
            - {{ printf "--set=%s=%s" $setting (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if $external.useHostIP }}
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            {{- end }}
            {{- if not .Values.clusterId }}
            # It is missing until the cluster has been ready once; see clusterid.yaml.
            - name: ONCEMQ_CLUSTER_ID
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-id, key: id, optional: true}
            {{- end }}
            # For `kubectl exec POD -- /oncemq ...`.
            - name: ONCEMQ_BOOTSTRAP
              value: {{ $host }}:9092
            {{- if $profile }}
            - {name: XDG_CONFIG_HOME, value: /etc}
            - {name: ONCEMQ_PROFILE, value: pod}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: peer, containerPort: 9192}
            - {name: http, containerPort: 9644}
          # /livez responds during recovery and without a majority, so neither restarts the pod.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz{{ if .Values.waitForReplicas }}?caught-up{{ end }}", port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            # Without subPath, so that the broker sees a changed Secret.
            - {name: {{ $volume }}, mountPath: /etc/oncemq/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- if $profile }}
            - {name: profile, mountPath: /etc/oncemq/profiles, readOnly: true}
            {{- end }}
            {{- if $external }}
            - {name: external, mountPath: /etc/oncemq/external, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
        {{- if $profile }}
        - name: profile
          configMap: {name: {{ $name }}-profile}
        {{- end }}
        {{- if $external }}
        - name: external
          configMap: {name: {{ $name }}-external}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  # An upgrade cannot change this, so it has no label with a version.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
{{- if and .Release.IsUpgrade (eq $strategy "RollingUpdate") }}
{{- with include "oncemq.prepareUpgrade" . }}
---
{{ . }}
{{- end }}
{{- end }}
