{{/* The name of the StatefulSet. It leaves space for the suffixes of pods, Services and Jobs. */}}
{{- define "cluster.name" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "cluster.peerDomain" -}}
{{ include "cluster.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* A value as text. Helm reads stored numbers as floats, and would print 20000000 as 2e+07. */}}
{{- define "cluster.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end -}}

{{- define "cluster.image" -}}
{{- $advice := `image.repository is empty, because this project publishes no image to a registry. Build one in a clone, and push it:

  docker build -f packaging/Dockerfile -t REPOSITORY:TAG .
  docker push REPOSITORY:TAG

Then repeat this command with --set image.repository=REPOSITORY --set image.tag=TAG.
Do not use ipfs/ipfs-cluster: it has the Go implementation, which lacks the commands that this chart runs.` -}}
{{ required $advice .Values.image.repository }}:{{ include "cluster.text" .Values.image.tag }}
{{- end -}}

{{- define "cluster.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "cluster.secretName" -}}
{{ .Values.existingSecret | default (include "cluster.name" .) }}
{{- end -}}

{{/* The source of an environment variable. Takes the root context and a key of the Secret. */}}
{{- define "cluster.fromSecret" -}}
{secretKeyRef: {name: {{ include "cluster.secretName" (first .) | quote }}, key: {{ last . }}}}
{{- end -}}

{{/* The settings that the pods of the peers and of the Jobs share. */}}
{{- define "cluster.podSettings" -}}
automountServiceAccountToken: false
# The variables of a Service whose name starts with "cluster" would be read as configuration.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{/*
The Ed25519 identity of a 32-byte seed: the peer ID, a space and the private key, both encoded as in identity.json.
Helm has no function that returns a public key, so it is read from a certificate, where it follows a fixed DER header.
*/}}
{{- define "cluster.identity" -}}
{{- $seed := . -}}
{{- $pkcs8 := print "\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20" $seed | b64enc -}}
{{- $pem := printf "-----BEGIN %[1]s-----\n%[2]s\n-----END %[1]s-----\n" "PRIVATE KEY" $pkcs8 -}}
{{- $certificate := regexReplaceAll "-----[A-Z ]+-----|\\s" (genSelfSignedCertWithKey "peer" nil nil 1 $pem).Cert "" | b64dec -}}
{{- $public := index (splitList "\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00" $certificate) 1 | substr 0 32 -}}
{{- include "cluster.base58" (print "\x24\x08\x01\x12\x20" $public) | print "1" }} {{ print "\x08\x01\x12\x40" $seed $public | b64enc -}}
{{- end -}}

{{/* Encodes 37 bytes as 51 digits of base 58. The caller adds the "1" that stands for a peer ID's leading zero byte. */}}
{{- define "cluster.base58" -}}
{{- $bytes := list -}}
{{- range until (len .) }}{{ $bytes = append $bytes (index $ .) }}{{ end -}}
{{- $text := "" -}}
{{- range until 51 -}}
  {{- $quotient := list -}}
  {{- $rest := 0 -}}
  {{- range $bytes -}}
    {{- $value := add (mul $rest 256) . -}}
    {{- $quotient = append $quotient (div $value 58) -}}
    {{- $rest = mod $value 58 -}}
  {{- end -}}
  {{- $bytes = $quotient -}}
  {{- $text = printf "%c%s" (index "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz" $rest) $text -}}
{{- end -}}
{{- $text -}}
{{- end -}}
