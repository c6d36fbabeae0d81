{{- $archive := .Values.archive | default dict }}
{{- if $archive.enabled }}
{{- if eq (empty $archive.location) (empty $archive.existingClaim) }}
{{- fail "Set either archive.location or archive.existingClaim." }}
{{- end }}
{{- $name := include "cluster.name" . }}
{{- $job := printf "%s-archive" ($name | trunc 44 | trimSuffix "-") }}
{{- if not $archive.existingServiceAccount }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $job }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
  annotations: {{ $archive.serviceAccountAnnotations | default dict | toJson }}
automountServiceAccountToken: false
---
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $job }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
spec:
  schedule: {{ $archive.schedule | default "17 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      # A Job that hangs would keep all later ones from starting.
      activeDeadlineSeconds: {{ $archive.deadlineSeconds | default 82800 | int }}
      # The pod has no labels, so that the Services do not lead to it.
      template:
        spec:
          {{- include "cluster.podSettings" . | nindent 10 }}
          serviceAccountName: {{ $archive.existingServiceAccount | default $job | quote }}
          restartPolicy: Never
          containers:
            - name: archive
              image: {{ include "cluster.image" . | quote }}
              # A run that fails or lacks some pins fails the Job, and is followed by no prune, so the next one can resume
              # it. Only full storage makes it prune. With -g, tini passes a signal on to ctl.
              command:
                - tini
                - -g
                - --
                - sh
                - -ec
                - |
                  trap 'exit 130' TERM
                  ipfs-cluster-ctl --host "$API" --force-http archive create {{ if not $archive.begin }}--require-existing {{ end }}--retry-lock 1h --prune-if-full "${KEEP_WITHIN:-0s}" "$ARCHIVE"
                  [ -z "$KEEP_WITHIN" ] || ipfs-cluster-ctl archive prune --retry-lock 1h --keep-within "$KEEP_WITHIN" --keep-last {{ $archive.keepLast | default 7 | int }} "$ARCHIVE"
              env:
                - {name: API, value: /dns4/{{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}/tcp/9094}
                - {name: ARCHIVE, value: {{ $archive.location | default "/archive/cluster" | quote }}}
                - {name: KEEP_WITHIN, value: {{ $archive.keepWithin | default "" | quote }}}
                - {name: CLUSTER_CREDENTIALS, valueFrom: {{ include "cluster.fromSecret" (list . "api-credentials") }}}
              {{- with $archive.envSecret }}
              envFrom: [{secretRef: {name: {{ quote . }}}}]
              {{- end }}
              resources: {{ $archive.resources | default dict | toJson }}
              securityContext: {{ toJson .Values.securityContext }}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                {{- if $archive.existingClaim }}
                - {name: archive, mountPath: /archive}
                {{- end }}
          volumes:
            - {name: tmp, emptyDir: {}}
            {{- with $archive.existingClaim }}
            - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
{{- end }}
