{{- if not .Values.existingSecret }}
{{- /* An upgrade keeps every value, and adds identities for new pods. */}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "cluster.name" .)).data | default dict }}
{{- $identities := get $old "identities" | b64dec | splitList "\n" | compact }}
{{- range untilStep (len $identities) (int .Values.replicas) 1 }}
{{- $identities = append $identities (include "cluster.newIdentity" $) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "cluster.name" . }}
  labels: {{- include "cluster.selector" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their state belongs to these identities.
    helm.sh/resource-policy: keep
data:
  cluster-secret: {{ get $old "cluster-secret" | default (randBytes 32 | sha256sum | b64enc) }}
  api-credentials: {{ get $old "api-credentials" | default (randAlphaNum 32 | print "admin:" | b64enc) }}
  identities: {{ join "\n" $identities | b64enc }}
{{- end }}
