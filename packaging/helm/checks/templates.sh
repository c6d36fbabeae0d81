# Checks the templates, also against a running release. No API server is needed: a copy of the chart reads the running
# objects from the files in its directory live/.

variants_are_accepted() {
    for values in "${variants[@]}"; do
        helm lint --quiet --strict "$chart" "$image" --set "$values"
    done
}

copy=$dir/chart
cp -r "$chart" "$copy"
cat >"$copy/templates/_live.tpl" <<'END'
{{- define "cluster.live" -}}
{{ (first .).Files.Get (printf "live/%s-%s" (index . 2) (index . 3)) | fromYaml | toJson }}
{{- end -}}
END

# render VALUES [ARGUMENTS]: renders an upgrade, and writes each object to out/KIND-NAME.
render() {
    rm -rf "$dir/out" && mkdir "$dir/out"
    helm template ipfs-cluster "$copy" --is-upgrade "$image" --set "$@" >"$dir/rendered" || return
    awk -v out="$dir/out" '
        function flush() { if (name) printf "%s", text >(out "/" kind "-" name); text = name = "" }
        /^---$/ { flush(); next }
        /^kind: / { kind = $2 }
        /^  name: / && !name { name = $2 }
        { text = text $0 "\n" }
        END { flush() }' "$dir/rendered"
}
# install VALUES: makes these the values of the running release, which has no pods yet.
install() { rm -rf "$copy/live" && render "$@" && cp -r "$dir/out" "$copy/live"; }
# pods STATE...: sets the state of each pod, starting with pod 0.
pods() {
    local n=0 state
    for state in "$@"; do
        case $state in
        ready) echo 'status: {phase: Running, conditions: [{type: Ready, status: "True"}]}' ;;
        stopping) echo 'status: {phase: Running, conditions: [{type: Ready, status: "True"}]}' ;;
        down) echo 'status: {phase: Running, conditions: [{type: Ready, status: "False"}]}' ;;
        pending) echo 'status: {phase: Pending}' ;;
        esac >"$copy/live/Pod-ipfs-cluster-$n"
        echo "metadata: {$([ "$state" != stopping ] || echo 'deletionTimestamp: now')}" >>"$copy/live/Pod-ipfs-cluster-$n"
        n=$((n + 1))
    done
}
has() { grep -qF -- "$2" "$dir/out/$1" || fail "$1 lacks: $2"; }
identities() { sed -n 's/^  identities: //p' "$dir/out/Secret-ipfs-cluster" | base64 -d; }

invalid_values_are_refused() {
    refused "docker push" helm template ipfs-cluster "$chart"
    refused consensus render consensus=paxos
    refused replication.min render replicas=1
    refused 'no quorum' render consensus=raft,scaleDown.from=6
    refused proxy.pod render proxy.pod=3
    refused ipfs.switchTo render ipfs.private=true,ipfs.switchTo=public
}

permanent_choices_cannot_change() {
    local choices=consensus=raft,ipfs.node=kubo
    install $choices
    render $choices,image.tag=next
    refused "need $choices." render image.tag=next
    render $choices,ipfs.private=false,ipfs.switchTo=public
    refused 'need existingSecret=.' render $choices,existingSecret=own
    cp "$copy/live/Secret-ipfs-cluster" "$copy/live/Secret-own"
    render $choices,existingSecret=own

    # After `helm uninstall`, the choices hold as long as a volume exists.
    rm "$copy/live/StatefulSet-ipfs-cluster"
    render image.tag=next
    echo 'kind: PersistentVolumeClaim' >"$copy/live/PersistentVolumeClaim-data-ipfs-cluster-1"
    refused "need $choices." render image.tag=next

    install existingSecret=own
    refused 'need existingSecret=own.' render image.tag=next
}

unset_privacy_stays_as_it_was_installed() {
    install replicas=3
    has StatefulSet-ipfs-cluster '"IPFS_PRIVATE", value: ""'
    refused 'need ipfs.private=true.' render ipfs.private=false
    render ipfs.private=true
    render ipfs.switchTo=public
    has StatefulSet-ipfs-cluster '"IPFS_PRIVATE", value: "false"'

    for private in true false; do
        install ipfs.private=$private
        render replicas=4
        has StatefulSet-ipfs-cluster "\"IPFS_PRIVATE\", value: \"$private\""
    done
    refused 'need ipfs.private=false.' render ipfs.private=true
}

volume_size_changes_only_without_the_stateful_set() {
    install storage.size=1536Gi
    render storage.size=1.5Ti
    refused 'Grow the volumes' render storage.size=2Ti
    refused 'Grow the volumes' render storage.size=1536Gi,storage.className=fast
    rm "$copy/live/StatefulSet-ipfs-cluster"
    render storage.size=2Ti,replicas=2
    has Job-ipfs-cluster-drain 'PREVIOUS_REPLICAS, value: "3"'
}

pods_restart_only_if_the_others_are_ready() {
    install consensus=raft
    pods down stopping ready
    refused 'not ready: ipfs-cluster-0, ipfs-cluster-1.' render consensus=raft,image.tag=next
    render consensus=raft,image.tag=next,upgrade.forceRevision=1
    refused 'not ready' render consensus=raft,image.tag=next,upgrade.forceRevision=2
    # Scaling restarts no pod.
    render consensus=raft,replicas=5
    # An upgrade can replace a bad image.
    pods ready ready down
    render consensus=raft,image.tag=next
    pods down down down
    render consensus=raft,image.tag=next
    pods ready ready ready
    render consensus=raft,image.tag=next
    [ ! -e "$dir/out/Job-ipfs-cluster-drain" ] || fail "A rolling restart must not drain."
    refused 'two upgrades' render consensus=raft,image.tag=next,replicas=2
}

pending_pods_do_not_count_towards_the_quorum() {
    install consensus=raft,replicas=6
    pods ready ready ready pending pending pending
    render consensus=raft,replicas=3
    has Job-ipfs-cluster-remove 'PREVIOUS_REPLICAS, value: "6"'
}

identities_survive_a_rollback() {
    local first more
    install replicas=3
    first=$(identities)
    render replicas=5
    [ "$(identities)" = "$first" ] || fail "Scaling has changed the Secret, which a rollback would undo."
    render replicas=34
    more=$(identities)
    [ "$(head -n 32 <<<"$more")" = "$first" ] || fail "An upgrade has changed an identity."
    [ "$(sort -u <<<"$more" | grep -c '^12D3Koo')" = 34 ] || fail "34 pods need 34 identities."
    render replicas=34
    [ "$(identities)" = "$more" ] || fail "An identity that a rollback has removed was not generated again."
    install replicas=3
    [ "$(identities | tail -n 1)" != "$(tail -n 1 <<<"$first")" ] || fail "Two releases share an identity."
}

services_lead_to_the_right_pods() {
    install swarm.serviceType=LoadBalancer,proxy.pod=1
    has Service-ipfs-cluster 'sessionAffinity: ClientIP'
    has Service-ipfs-cluster-proxy 'pod-name: ipfs-cluster-1'
    has StatefulSet-ipfs-cluster ',ipfs-cluster-proxy,'
    has Service-ipfs-cluster-swarm-2 'pod-name: ipfs-cluster-2'
    has Service-ipfs-cluster-swarm-2 'port: 4001, protocol: TCP'
    has Service-ipfs-cluster-swarm-2 'port: 4001, protocol: UDP'
    has Service-ipfs-cluster-peers 'port: 4001'
}

numbers_and_booleans_become_text() {
    # --set-json makes floats, as a values file and --reuse-values do.
    install env.X=20,env.CLUSTER_DISABLEREPINNING=true,env.Z=false --set-json env.Y=20000000,image.tag=20260101
    for text in '"X", value: "20"' '"Y", value: "20000000"' 'REPINNING", value: "true"' '"Z", value: "false"' :20260101; do
        has StatefulSet-ipfs-cluster "$text"
    done
}

pods_have_a_stop_delay_and_a_fixed_kubo() {
    install consensus=raft,ipfs.node=kubo
    for text in preStop: 'STOP_DELAY_SECONDS", value: "10"' 'GracePeriodSeconds: 670' ipfs/kubo:v0.43.2; do
        has StatefulSet-ipfs-cluster "$text"
    done
}

archive_is_off_until_it_has_one_location() {
    install replicas=3
    [ ! -e "$dir/out/CronJob-ipfs-cluster-archive" ] || fail "The CronJob is on by default."
    refused archive.location render archive.enabled=true
    refused archive.location render archive.enabled=true,archive.location=s3://b,archive.existingClaim=c
    refused location render archive.enabled=true,archive.location=/lost/with/the/pod
    render archive.enabled=true,archive.existingClaim=cold,archive.schedule=null
    for text in 'claimName: "cold"' 'ARCHIVE, value: "/archive/cluster"' '17 3 * * *' 'create --require-existing' \
        'activeDeadlineSeconds: 82800' 'serviceAccountName: "ipfs-cluster-archive"'; do
        has CronJob-ipfs-cluster-archive "$text"
    done
    has CronJob-ipfs-cluster-archive '1h --prune-if-full'
    has ServiceAccount-ipfs-cluster-archive 'annotations: {}'
    render archive.enabled=true,archive.existingClaim=cold,archive.begin=true,archive.existingServiceAccount=own
    has CronJob-ipfs-cluster-archive 'create --retry-lock'
    has CronJob-ipfs-cluster-archive 'serviceAccountName: "own"'
}

# `helm upgrade --reuse-values` renders the templates with the values of the old chart.
values_of_the_first_chart_give_the_same_objects() {
    install consensus=raft,ipfs.node=kubo
    render consensus=raft,ipfs.node=kubo,ipfs.switchTo=null,proxy=null,swarm=null,upgrade=null,preStop=null,archive=null
    diff -r "$copy/live" "$dir/out"
}

run variants_are_accepted invalid_values_are_refused permanent_choices_cannot_change unset_privacy_stays_as_it_was_installed \
    volume_size_changes_only_without_the_stateful_set pods_restart_only_if_the_others_are_ready \
    pending_pods_do_not_count_towards_the_quorum identities_survive_a_rollback services_lead_to_the_right_pods \
    numbers_and_booleans_become_text pods_have_a_stop_delay_and_a_fixed_kubo archive_is_off_until_it_has_one_location \
    values_of_the_first_chart_give_the_same_objects
