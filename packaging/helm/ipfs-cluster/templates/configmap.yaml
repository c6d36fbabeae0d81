# The number of peers is not part of the pod template, so that scaling does not restart the running pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cluster.name" . }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, so a new installation is checked against these choices too.
    helm.sh/resource-policy: keep
data:
  consensus: {{ .Values.consensus }}
  ipfs.node: {{ .Values.ipfs.node }}
  ipfs.private: {{ include "cluster.private" . | quote }}
  secret: {{ include "cluster.secretName" . | quote }}
  replicas: {{ .Values.replicas | quote }}
