{{/* The pod template of the StatefulSet. If it changes, all pods restart. */}}
{{- define "cluster.pod" -}}
{{- $name := include "cluster.name" . }}
{{- $hosts := list (print "*." (include "cluster.peerDomain" .)) }}
{{- range list $name (print $name "-proxy") }}
{{- $service := printf "%s.%s" . $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $service (print $service ".svc") (print $service ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- $hosts = concat $hosts .Values.api.allowedHosts | join "," }}
{{- $storageMax := int64 .Values.ipfs.storageMaxBytes | toString }}
{{- $private := include "cluster.private" . }}
{{- $switchTo := .Values.ipfs.switchTo | default "" }}
{{- $announce := dig "swarm" "announce" list .Values.AsMap | join "\n" }}
{{- $stopDelay := dig "preStop" "delaySeconds" 10 .Values.AsMap | int }}
{{- $quorumWait := eq .Values.consensus "raft" | ternary (dig "preStop" "quorumWaitSeconds" 600 .Values.AsMap) 0 | int }}
{{- $env := dict
  "IPFS_CLUSTER_PATH" "/data/ipfs-cluster"
  "CONSENSUS" .Values.consensus
  "IPFS_NODE" .Values.ipfs.node
  "IPFS_PRIVATE" $private
  "IPFS_SWITCH_TO" $switchTo
  "SWARM_ANNOUNCE" $announce
  "STOP_DELAY_SECONDS" $stopDelay
  "QUORUM_WAIT_SECONDS" $quorumWait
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
{{- range $key, $value := .Values.env }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $env $key $value }}{{ end }}
{{- end -}}
metadata:
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  {{- include "cluster.podSettings" . | nindent 2 }}
  terminationGracePeriodSeconds: {{ add 60 $stopDelay $quorumWait }}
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
              matchLabels: {{- include "cluster.selector" . | nindent 16 }}
  {{- end }}
  {{- if eq .Values.ipfs.node "kubo" }}
  initContainers:
    - name: kubo
      # This makes it a sidecar, which starts before the peer and stops after it.
      restartPolicy: Always
      image: {{ .Values.kubo.image.repository }}:{{ include "cluster.text" .Values.kubo.image.tag }}
      command:
        - sh
        - -ec
        - | {{- .Files.Get "scripts/kubo.sh" | trim | nindent 10 }}
      env:
        - {name: IPFS_PATH, value: /data/ipfs}
        - {name: IPFS_PRIVATE, value: {{ quote $private }}}
        - {name: IPFS_SWITCH_TO, value: {{ quote $switchTo }}}
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: SWARM_ANNOUNCE, value: {{ quote $announce }}}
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
        - | {{- .Files.Get "scripts/peer.sh" | trim | nindent 10 }}
      env:
        - {name: CLUSTER_PEERNAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: REPLICAS, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: replicas}}}
        - {name: IDENTITIES, valueFrom: {{ include "cluster.fromSecret" (list . "identities") }}}
        - {name: CLUSTER_SECRET, valueFrom: {{ include "cluster.fromSecret" (list . "cluster-secret") }}}
        {{- range list "RESTAPI_BASICAUTH" "IPFSPROXY_BASICAUTH" "PINSVCAPI_BASICAUTH" "" }}
        - {name: CLUSTER_{{ . }}CREDENTIALS, valueFrom: {{ include "cluster.fromSecret" (list $ "api-credentials") }}}
        {{- end }}
        {{- range $key, $value := $env }}
        - {name: {{ quote $key }}, value: {{ include "cluster.text" $value | quote }}}
        {{- end }}
      ports:
        - {name: api, containerPort: 9094}
        - {name: proxy, containerPort: 9095}
        - {name: swarm, containerPort: 9096}
        - {name: pinning, containerPort: 9097}
        {{- if .Values.serviceMonitor.enabled }}
        - {name: metrics, containerPort: 8888}
        {{- end }}
      lifecycle:
        preStop:
          exec:
            command:
              - sh
              - -ec
              - | {{- print (.Files.Get "scripts/members.sh") "\n" (.Files.Get "scripts/pre-stop.sh") | trim | nindent 16 }}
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
{{- end -}}
