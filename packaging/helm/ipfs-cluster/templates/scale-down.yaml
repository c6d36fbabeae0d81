{{- /* These Jobs exist only in an upgrade that lowers replicas, so a rolling restart never drains a peer. */}}
{{- $name := include "cluster.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $previous := .Values.scaleDown.from | default (include "cluster.liveReplicas" .) | int }}
{{- if gt $previous $replicas }}
{{- if eq .Values.consensus "raft" }}
{{- /* A pending pod may never have become a member. The drain Job checks the real membership. */}}
{{- $members := $replicas }}
{{- range untilStep $replicas $previous 1 }}
{{- if ne (include "cluster.podState" (list $ .)) "pending" }}{{ $members = add1 $members }}{{ end }}
{{- end }}
{{- if le (mul $replicas 2) $members }}
{{- fail (printf "%d of %d Raft peers are no quorum. Keep more than half of the peers in each upgrade." $replicas $members) }}
{{- end }}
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
            - | {{- print ($.Files.Get "scripts/members.sh") "\n" ($.Files.Get "scripts/scale-down.sh") | trim | nindent 14 }}
          env:
            - {name: STEP, value: {{ $step }}}
            - {name: CONSENSUS, value: {{ $.Values.consensus }}}
            - {name: STATEFUL_SET, value: {{ $name }}}
            - {name: PEER_DOMAIN, value: {{ include "cluster.peerDomain" $ }}}
            - {name: REPLICAS, value: {{ quote $replicas }}}
            - {name: PREVIOUS_REPLICAS, value: {{ quote $previous }}}
            - {name: IDENTITIES, valueFrom: {{ include "cluster.fromSecret" (list $ "identities") }}}
            - {name: CLUSTER_CREDENTIALS, valueFrom: {{ include "cluster.fromSecret" (list $ "api-credentials") }}}
          securityContext: {{ toJson $.Values.securityContext }}
{{- end }}
{{- end }}
