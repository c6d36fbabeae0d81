apiVersion: v1
kind: Service
metadata:
  name: {{ include "cluster.name" . }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  type: {{ .Values.api.serviceType }}
  selector: {{- include "cluster.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 9094, targetPort: api}
    - {name: proxy, port: 9095, targetPort: proxy}
    - {name: pinning, port: 9097, targetPort: pinning}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cluster.name" . }}-peers
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # Peers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "cluster.selector" . | nindent 4 }}
  ports:
    - {name: swarm, port: 9096, targetPort: swarm}
    {{- if .Values.serviceMonitor.enabled }}
    - {name: metrics, port: 8888, targetPort: metrics}
    {{- end }}
