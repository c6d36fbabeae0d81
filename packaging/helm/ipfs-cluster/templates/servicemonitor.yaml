{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "cluster.name" . }}
  labels: {{ merge (include "cluster.selector" . | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  # The alert rules in packaging/monitoring expect the job "ipfs-cluster".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "cluster.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
{{- end }}
