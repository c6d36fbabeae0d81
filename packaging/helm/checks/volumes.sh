# Checks what the start scripts do to a volume. The programs are replaced by scripts that record their calls.
# tests/it/deployment/helm.rs runs the chart's scripts with real peers.

mkdir "$dir/bin"
cat >"$dir/bin/ipfs-cluster-service" <<'END'
#!/bin/sh
case $* in
init*--embedded) echo "\"$CONSENSUS\": {\"embedded\": {" >service.json ;;
init*) echo "\"$CONSENSUS\": {" >service.json ;;
daemon*) echo "daemon $CLUSTER_NETWORK_APPENDANNOUNCEMULTIADDRESS" >>calls ;;
esac
END
cat >"$dir/bin/ipfs" <<'END'
#!/bin/sh
echo "$*" >>"$IPFS_PATH/calls"
[ "$1" != init ] || touch "$IPFS_PATH/config"
END
chmod +x "$dir"/bin/*
volume=$dir/volume

# start SCRIPT [NAME=VALUE]...: runs a start script as pod 1.
start() {
    mkdir -p "$volume" && : >"$volume/calls"
    env -i PATH="$dir/bin:$PATH" IPFS_CLUSTER_PATH="$volume" IPFS_PATH="$volume" CLUSTER_PEERNAME=pod-1 POD_NAME=pod-1 \
        REPLICAS=2 IDENTITIES=$'a b\nc d' CONSENSUS=crdt IPFS_NODE=embedded IPFS_PRIVATE=false "${@:2}" \
        sh -e "$chart/scripts/$1"
}
called() { grep -qxF -- "$1" "$volume/calls" || fail "This call is missing: $1"; }

private_volume_becomes_public_only_on_request() {
    for script in peer.sh kubo.sh; do
        rm -rf "$volume"
        start $script IPFS_PRIVATE=true
        # Chart 0.1.0 wrote only the key. The marker also protects a volume that has lost its key.
        for lost in swarm.key.required swarm.key; do
            rm "$volume/$lost"
            refused 'belongs to a private cluster' start $script
            ! grep -q ^daemon "$volume/calls" || fail "$script has started a public node."
            start $script IPFS_PRIVATE=true
        done
        start $script IPFS_SWITCH_TO=public
        [ ! -e "$volume/swarm.key" ] || fail "$script has kept the key."
        start $script
    done
}

unset_privacy_is_that_of_the_volume_and_private_for_a_new_one() {
    for script in peer.sh kubo.sh; do
        rm -rf "$volume"
        for _ in new restarted; do
            start $script IPFS_PRIVATE=
            [ -e "$volume/swarm.key" ] || fail "$script has started a public node."
        done

        rm -rf "$volume"
        start $script IPFS_PRIVATE=false
        start $script IPFS_PRIVATE=
        [ ! -e "$volume/swarm.key" ] || fail "$script has made a public volume private."
    done
}

volume_keeps_its_consensus_and_node() {
    rm -rf "$volume"
    start peer.sh IPFS_NODE=kubo
    refused ipfs.node=kubo start peer.sh
    refused consensus start peer.sh IPFS_NODE=kubo CONSENSUS=raft
    rm -rf "$volume"
    start peer.sh
    refused ipfs.node=embedded start peer.sh IPFS_NODE=kubo
}

node_announces_the_addresses_of_its_pod() {
    start peer.sh SWARM_ANNOUNCE=$'/a\n/b,/c'
    called 'daemon /b,/c'
    start kubo.sh SWARM_ANNOUNCE=$'/a\n/b,/c'
    called 'config --json Addresses.AppendAnnounce ["/b","/c"]'
    start kubo.sh
    called 'config --json Addresses.AppendAnnounce []'
}

run private_volume_becomes_public_only_on_request unset_privacy_is_that_of_the_volume_and_private_for_a_new_one \
    volume_keeps_its_consensus_and_node node_announces_the_addresses_of_its_pod
