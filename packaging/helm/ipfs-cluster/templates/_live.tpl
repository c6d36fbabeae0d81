{{/*
An object in the release's namespace as JSON. Takes the root context, the API version, the kind and the name.
The result is {} if the object does not exist, and always with `helm template`. No other template calls `lookup`, so that
packaging/helm/check can replace this file.
*/}}
{{- define "cluster.live" -}}
{{ lookup (index . 1) (index . 2) (first .).Release.Namespace (index . 3) | default dict | toJson }}
{{- end -}}
