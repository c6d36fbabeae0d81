{{- if not .Values.existingSecret }}
{{- /*
An upgrade keeps every value. `helm rollback` restores the Secret of an earlier revision, so:
- the Secret has spare identities from the start, and scaling to 32 pods does not change it;
- each identity is derived from the first, so that one which a rollback has removed is generated again.
Helm cannot decode hexadecimal. The digest is decoded as base 64 instead, which leaves 170 of its bits in the seed.
*/}}
{{- $old := (include "cluster.live" (list . "v1" "Secret" (include "cluster.name" .)) | fromJson).data | default dict }}
{{- $identities := get $old "identities" | b64dec | splitList "\n" | compact }}
{{- $identities = $identities | default (include "cluster.identity" (randBytes 32 | b64dec) | list) }}
{{- range untilStep (len $identities) (max 32 .Values.replicas | int) 1 }}
{{- $seed := printf "identity %d %s" . (first $identities) | sha256sum | b64dec | substr 0 32 }}
{{- $identities = append $identities (include "cluster.identity" $seed) }}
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
