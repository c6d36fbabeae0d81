{{- $name := include "cluster.name" . }}
{{- if gt (int .Values.replication.min) (int .Values.replicas) }}
{{- fail (printf "replication.min is %v, but replicas is only %v. Lower replication.min." .Values.replication.min .Values.replicas) }}
{{- end }}
{{- $api := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $api (print $api ".svc") (print $api ".svc." .Values.clusterDomain) (print "*." (include "cluster.peerDomain" .)) }}
{{- $hosts = concat $hosts .Values.api.allowedHosts | join "," }}
{{- $storageMax := int64 .Values.ipfs.storageMaxBytes | toString }}
{{- $env := dict
  "IPFS_CLUSTER_PATH" "/data/ipfs-cluster"
  "CONSENSUS" .Values.consensus
  "IPFS_NODE" .Values.ipfs.node
  "IPFS_PRIVATE" (toString .Values.ipfs.private)
  "PEER_DOMAIN" (include "cluster.peerDomain" .)
  "CLUSTER_MDNSINTERVAL" "0s"
  "CLUSTER_DISABLEREPINNING" "false"
  "CLUSTER_REPLICATIONFACTORMIN" (toString .Values.replication.min)
  "CLUSTER_REPLICATIONFACTORMAX" (toString .Values.replication.max)
  "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS" "/ip4/0.0.0.0/tcp/9094"
  "CLUSTER_RESTAPI_ALLOWEDHOSTS" $hosts
  "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS" "/ip4/0.0.0.0/tcp/9095"
  "CLUSTER_IPFSPROXY_ALLOWEDHOSTS" $hosts
  "CLUSTER_IPFSPROXY_MODE" "kubo"
  "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS" "/ip4/0.0.0.0/tcp/9097"
  "CLUSTER_PINSVCAPI_ALLOWEDHOSTS" $hosts }}
{{- if eq .Values.ipfs.node "embedded" }}
{{- $env = merge $env (dict "CLUSTER_EMBEDDED_MDNS" "false" "CLUSTER_EMBEDDED_STORAGEMAXBYTES" $storageMax) }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
{{- $env = merge $env (dict "CLUSTER_METRICS_ENABLESTATS" "true" "CLUSTER_METRICS_PROMETHEUSENDPOINT" "/ip4/0.0.0.0/tcp/8888") }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # A Raft peer is not ready without a quorum, so a pod must not wait for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "cluster.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "cluster.selector" . | nindent 8 }}
    spec:
      {{- include "cluster.podSettings" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "cluster.selector" . | nindent 20 }}
      {{- end }}
      {{- if eq .Values.ipfs.node "kubo" }}
      initContainers:
        - name: kubo
          # This makes it a sidecar, which starts before the peer and stops after it.
          restartPolicy: Always
          image: {{ .Values.kubo.image.repository }}:{{ .Values.kubo.image.tag }}
          command:
            - sh
            - -ec
            - | {{- .Files.Get "scripts/kubo.sh" | trim | nindent 14 }}
          env:
            - {name: IPFS_PATH, value: /data/ipfs}
            - {name: IPFS_PRIVATE, value: {{ .Values.ipfs.private | quote }}}
            - {name: STORAGE_MAX_BYTES, value: {{ quote $storageMax }}}
            - {name: CLUSTER_SECRET, valueFrom: {{ include "cluster.fromSecret" (list . "cluster-secret") }}}
          securityContext: {{ toJson .Values.securityContext }}
          resources: {{ toJson .Values.kubo.resources }}
          volumeMounts:
            - {name: data, mountPath: /data/ipfs, subPath: kubo}
            - {name: tmp, mountPath: /tmp}
      {{- end }}
      containers:
        - name: peer
          image: {{ include "cluster.image" . | quote }}
          command:
            - sh
            - -ec
            - | {{- .Files.Get "scripts/peer.sh" | trim | nindent 14 }}
          env:
            - {name: CLUSTER_PEERNAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: REPLICAS, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: replicas}}}
            - {name: IDENTITIES, valueFrom: {{ include "cluster.fromSecret" (list . "identities") }}}
            - {name: CLUSTER_SECRET, valueFrom: {{ include "cluster.fromSecret" (list . "cluster-secret") }}}
            {{- range list "RESTAPI_BASICAUTH" "IPFSPROXY_BASICAUTH" "PINSVCAPI_BASICAUTH" "" }}
            - {name: CLUSTER_{{ . }}CREDENTIALS, valueFrom: {{ include "cluster.fromSecret" (list $ "api-credentials") }}}
            {{- end }}
            {{- range $key, $value := mergeOverwrite $env .Values.env }}
            - {name: {{ quote $key }}, value: {{ quote $value }}}
            {{- end }}
          ports:
            - {name: api, containerPort: 9094}
            - {name: proxy, containerPort: 9095}
            - {name: swarm, containerPort: 9096}
            - {name: pinning, containerPort: 9097}
            {{- if .Values.serviceMonitor.enabled }}
            - {name: metrics, containerPort: 8888}
            {{- end }}
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /health, port: api}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: api}
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext: {{ toJson .Values.securityContext }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data/ipfs-cluster, subPath: peer}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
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
