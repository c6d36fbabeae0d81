{{- $name := include "cluster.name" . }}
{{- if gt (int .Values.replication.min) (int .Values.replicas) }}
{{- fail (printf "replication.min is %v, but replicas is only %v. Lower replication.min." .Values.replication.min .Values.replicas) }}
{{- end }}
{{- $pod := include "cluster.pod" . }}
{{- $live := include "cluster.live" (list . "apps/v1" "StatefulSet" $name) | fromJson }}
{{- include "cluster.checkChoices" . }}
{{- include "cluster.checkStorage" (list . $live) }}
{{- if ne (sha256sum $pod) (dig "metadata" "annotations" "checksum/pod" "" $live) }}
{{- include "cluster.checkRestart" . }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
  annotations:
    checksum/pod: {{ sha256sum $pod | quote }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # A Raft peer is not ready without a quorum, so a pod must not wait for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "cluster.selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
