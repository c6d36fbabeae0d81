{{- /* These Jobs exist only in an upgrade that lowers replicas, so a rolling restart never drains a peer. */}}
{{- $name := include "cluster.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $previous := .Values.scaleDown.from | default (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0) | int }}
{{- if gt $previous $replicas }}
{{- if and (eq .Values.consensus "raft") (le (mul $replicas 2) $previous) }}
{{- fail (printf "%d of %d Raft peers are no quorum. Keep more than half of the peers in each upgrade." $replicas $previous) }}
{{- end }}
{{- range $step, $hook := dict "drain" "pre-upgrade" "remove" "post-upgrade" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $step }}
  labels: {{- include "cluster.selector" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: {{ int $.Values.scaleDown.timeoutSeconds }}
  template:
    spec:
      {{- include "cluster.podSettings" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $step }}
          image: {{ include "cluster.image" $ | quote }}
          command:
            - sh
            - -ec
            - | {{- $.Files.Get "scripts/scale-down.sh" | trim | nindent 14 }}
          env:
            - {name: STEP, value: {{ $step }}}
            - {name: STATEFUL_SET, value: {{ $name }}}
            - {name: PEER_DOMAIN, value: {{ include "cluster.peerDomain" $ }}}
            - {name: REPLICAS, value: {{ quote $replicas }}}
            - {name: PREVIOUS_REPLICAS, value: {{ quote $previous }}}
            - {name: IDENTITIES, valueFrom: {{ include "cluster.fromSecret" (list $ "identities") }}}
            - {name: CLUSTER_CREDENTIALS, valueFrom: {{ include "cluster.fromSecret" (list $ "api-credentials") }}}
          securityContext: {{ toJson $.Values.securityContext }}
{{- end }}
{{- end }}
