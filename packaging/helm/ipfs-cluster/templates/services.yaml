{{- $name := include "cluster.name" . }}
{{- $proxy := .Values.proxy | default dict }}
{{- $swarm := .Values.swarm | default dict }}
{{- if ge (int $proxy.pod) (int .Values.replicas) }}
{{- fail (printf "proxy.pod is %v, but replicas is only %v. Move its MFS and IPNS keys to another pod, and set proxy.pod." $proxy.pod .Values.replicas) }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  type: {{ .Values.api.serviceType }}
  {{- if ne .Values.api.serviceType "LoadBalancer" }}
  # A client of port 9095 keeps seeing the same MFS and IPNS keys. Some cloud load balancers refuse this setting.
  sessionAffinity: ClientIP
  {{- end }}
  selector: {{- include "cluster.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 9094, targetPort: api}
    - {name: proxy, port: 9095, targetPort: proxy}
    - {name: pinning, port: 9097, targetPort: pinning}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-proxy
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  type: {{ $proxy.serviceType | default "ClusterIP" }}
  selector: {{- include "cluster.selector" . | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ int $proxy.pod }}
  ports:
    - {name: proxy, port: 9095, targetPort: proxy}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # Peers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "cluster.selector" . | nindent 4 }}
  ports:
    - {name: swarm, port: 9096, targetPort: swarm}
    # UDP works too, because the names lead directly to the pods. Helm 3 cannot add one port twice in an upgrade.
    - {name: ipfs, port: 4001}
    {{- if .Values.serviceMonitor.enabled }}
    - {name: metrics, port: 8888, targetPort: metrics}
    {{- end }}
{{- /* A connection to an IPFS node names its peer ID, so the pods cannot share one address. */}}
{{- range until (empty $swarm.serviceType | ternary 0 (int .Values.replicas)) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-swarm-{{ . }}
  labels: {{- include "cluster.selector" $ | nindent 4 }}
  annotations: {{ $swarm.annotations | default dict | toJson }}
spec:
  type: {{ $swarm.serviceType }}
  selector: {{- include "cluster.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ . }}
  ports:
    - {name: ipfs-tcp, port: 4001, protocol: TCP}
    - {name: ipfs-udp, port: 4001, protocol: UDP}
{{- end }}
