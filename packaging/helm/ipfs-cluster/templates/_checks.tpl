{{/* Checks that refuse a harmful upgrade before it has changed anything, and what they read from the running release. */}}

{{/* The number of pods before this upgrade. The StatefulSet is absent while the volumes are being grown. */}}
{{- define "cluster.liveReplicas" -}}
{{- $name := include "cluster.name" . -}}
{{- $set := include "cluster.live" (list . "apps/v1" "StatefulSet" $name) | fromJson -}}
{{- if $set -}}
  {{- int $set.spec.replicas -}}
{{- else if .Release.IsUpgrade -}}
  {{- include "cluster.live" (list . "v1" "ConfigMap" $name) | fromJson | dig "data" "replicas" 0 -}}
{{- end -}}
{{- end -}}

{{/* "ready", "pending" or "down". Takes the root context and the number of a pod. */}}
{{- define "cluster.podState" -}}
{{- $name := printf "%s-%d" (include "cluster.name" (first .)) (last .) -}}
{{- $pod := include "cluster.live" (list (first .) "v1" "Pod" $name) | fromJson -}}
{{- $state := eq (dig "status" "phase" "" $pod) "Pending" | ternary "pending" "down" -}}
{{- range dig "status" "conditions" list $pod -}}
  {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $state = "ready" }}{{ end -}}
{{- end -}}
{{- $state -}}
{{- end -}}

{{/*
The permanent choices that the volumes were made with, as JSON. The pods of the running StatefulSet show them in every
version of the chart. The ConfigMap keeps them after it is deleted.
*/}}
{{- define "cluster.oldChoices" -}}
{{- $root := . -}}
{{- $name := include "cluster.name" $root -}}
{{- $old := dict -}}
{{- with include "cluster.live" (list $root "apps/v1" "StatefulSet" $name) | fromJson -}}
  {{- $keys := dict "CONSENSUS" "consensus" "IPFS_NODE" "ipfs.node" "IPFS_PRIVATE" "ipfs.private" -}}
  {{- range .spec.template.spec.containers -}}
    {{- range eq .name "peer" | ternary .env list -}}
      {{- if hasKey $keys .name }}{{ $_ := set $old (get $keys .name) .value }}{{ end -}}
      {{- if eq .name "IDENTITIES" }}{{ $_ := set $old "secret" .valueFrom.secretKeyRef.name }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- else -}}
  {{- $record := (include "cluster.live" (list $root "v1" "ConfigMap" $name) | fromJson).data | default dict -}}
  {{- range until (int $record.replicas) -}}
    {{- if include "cluster.live" (list $root "v1" "PersistentVolumeClaim" (printf "data-%s-%d" $name .)) | fromJson -}}
      {{- $old = $record -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $old -}}
{{- end -}}

{{/*
"true" if the IPFS nodes are private, and "false" if they are public. It is empty if nobody has chosen: `helm template`
cannot tell a new installation from an old one, so each volume then keeps what it has, and an empty one becomes private.
*/}}
{{- define "cluster.private" -}}
{{- if kindIs "bool" .Values.ipfs.private -}}
  {{- .Values.ipfs.private -}}
{{- else if .Values.ipfs.switchTo -}}
  {{- eq .Values.ipfs.switchTo "private" -}}
{{- else -}}
  {{- get (include "cluster.oldChoices" . | fromJson) "ipfs.private" | default "" -}}
{{- end -}}
{{- end -}}

{{/* Fails if a permanent choice differs from the one that the volumes were made with. */}}
{{- define "cluster.checkChoices" -}}
{{- $root := . -}}
{{- $values := $root.Values -}}
{{- $name := include "cluster.name" $root -}}
{{- $old := include "cluster.oldChoices" $root | fromJson -}}
{{- if $old }}{{ $_ := set $old "ipfs.private" (get $old "ipfs.private" | default "true") }}{{ end -}}

{{- $private := include "cluster.private" $root | default "true" -}}
{{- $network := eq $private "true" | ternary "private" "public" -}}
{{- $new := dict "consensus" $values.consensus "ipfs.node" $values.ipfs.node "ipfs.private" $private -}}
{{- with $values.ipfs.switchTo -}}
  {{- if ne . $network -}}
    {{- fail (printf "ipfs.switchTo is %s, but ipfs.private is %s. Change one of them." . $private) -}}
  {{- end -}}
  {{- $_ := unset $new "ipfs.private" -}}
{{- end -}}
{{- $lost := list -}}
{{- range $key, $value := $new -}}
  {{- if ne $value (get $old $key | default $value) }}{{ $lost = append $lost (printf "%s=%s" $key (get $old $key)) }}{{ end -}}
{{- end -}}

{{- /* The Secret may get another name if the peers keep their identities. */ -}}
{{- $secret := include "cluster.secretName" $root -}}
{{- if ne $secret ($old.secret | default $secret) -}}
  {{- $firstIdentities := list -}}
  {{- range list $old.secret $secret -}}
    {{- $identities := include "cluster.live" (list $root "v1" "Secret" .) | fromJson | dig "data" "identities" "" | b64dec -}}
    {{- $firstIdentities = append $firstIdentities (splitList " " $identities | first) -}}
  {{- end -}}
  {{- if or (not (last $firstIdentities)) (gt (compact $firstIdentities | uniq | len) 1) -}}
    {{- $lost = append $lost (print "existingSecret=" (eq $old.secret $name | ternary "" $old.secret)) -}}
  {{- end -}}
{{- end -}}

{{- if $lost -}}
  {{- $message := printf "The volumes of this cluster need %s. Set these values, or keep all values with --reset-then-reuse-values." (join "," $lost) -}}
  {{- if contains "ipfs.private=" (join "," $lost) -}}
    {{- $message = printf "%s To make the content %s on purpose, set ipfs.switchTo=%s." $message $network $network -}}
  {{- end -}}
  {{- fail $message -}}
{{- end -}}
{{- end -}}

{{/* The bytes of a quantity such as 1.5Ti, which the API server stores as 1536Gi. */}}
{{- define "cluster.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 "m" 0.001 -}}
{{- $unit := regexFind "[A-Za-z]*$" . -}}
{{- mulf (trimSuffix $unit .) (get $units $unit | default 1) | printf "%.0f" -}}
{{- end -}}

{{/*
Fails if the volume template changes. The API server would refuse that too, but only after the hooks have run and the
other objects have changed. Takes the root context and the running StatefulSet.
*/}}
{{- define "cluster.checkStorage" -}}
{{- $storage := (first .).Values.storage -}}
{{- range dig "spec" "volumeClaimTemplates" list (last .) -}}
  {{- $size := include "cluster.text" .spec.resources.requests.storage -}}
  {{- $class := .spec.storageClassName | default "" -}}
  {{- $sameSize := eq (include "cluster.bytes" $size) (include "cluster.text" $storage.size | include "cluster.bytes") -}}
  {{- if or (not $sameSize) (ne $class ($storage.className | default "" | toString)) -}}
    {{- fail (printf "The StatefulSet has storage.size=%s,storage.className=%s, and Kubernetes cannot change that. Set these values, or see \"Grow the volumes\" in docs/how-to/kubernetes-upgrade.md." $size $class) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
Fails if a rolling restart would stop a working pod while another is down. The StatefulSet replaces the pods from the
highest number downwards, and waits only for those that it has replaced. So the last pod may be down, as it is after an
upgrade to a bad image. If no pod is ready, a restart cannot make things worse.
*/}}
{{- define "cluster.checkRestart" -}}
{{- $previous := include "cluster.liveReplicas" . | int -}}
{{- $remaining := min $previous .Values.replicas | int -}}
{{- $down := list -}}
{{- $nReady := 0 -}}
{{- range until $previous -}}
  {{- if eq (include "cluster.podState" (list $ .)) "ready" -}}
    {{- $nReady = add1 $nReady -}}
  {{- else if lt (add1 .) $remaining -}}
    {{- $down = append $down (printf "%s-%d" (include "cluster.name" $) .) -}}
  {{- end -}}
{{- end -}}
{{- if and $nReady (ne (dig "upgrade" "forceRevision" 0 .Values.AsMap | int) .Release.Revision) -}}
  {{- $force := printf "To upgrade anyway, add --set upgrade.forceRevision=%d." .Release.Revision -}}
  {{- if $down -}}
    {{- fail (printf "This upgrade restarts the pods, but these are not ready: %s. Repair them first, or the cluster may lose its quorum or access to content. %s" (join ", " $down) $force) -}}
  {{- end -}}
  {{- if and (eq .Values.consensus "raft") (gt $nReady $remaining) (le (mul (sub $remaining 1) 2) $previous) -}}
    {{- fail (printf "This upgrade lowers replicas from %d to %d and restarts the pods, which loses the Raft quorum. Do these in two upgrades. %s" $previous $remaining $force) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
