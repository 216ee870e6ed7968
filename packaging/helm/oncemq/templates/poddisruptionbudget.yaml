# A partition with three replicas tolerates one failure, however many nodes the cluster has.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "oncemq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "oncemq.selector" . | nindent 6 }}
