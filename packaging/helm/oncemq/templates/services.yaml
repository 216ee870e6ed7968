# Clients bootstrap here, and then connect to the pods by name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "oncemq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
spec:
  selector: {{- include "oncemq.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka, appProtocol: tcp}
    - {name: http, port: 9644, targetPort: http, appProtocol: {{ ternary "http" "https" (empty .Values.tls.secretName) }}}
---
# Gives each pod its name in DNS. Nodes must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "oncemq.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "oncemq.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "oncemq.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka, appProtocol: tcp}
    - {name: peer, port: 9192, targetPort: peer, appProtocol: tcp}
