# The number of peers is not part of the pod template, so that scaling does not restart the running pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cluster.name" . }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
data:
  replicas: {{ .Values.replicas | quote }}
