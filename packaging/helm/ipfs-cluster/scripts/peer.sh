# Starts the peer of a pod. The configuration is written anew at each start, so that it follows the chart's values.
umask 077
mkdir -p "$IPFS_CLUSTER_PATH"
cd "$IPFS_CLUSTER_PATH"
fail() {
    echo "$1" >&2
    exit 1
}

# The chart checks these choices too, but `helm rollback` and `helm template` bypass it.
if [ -e service.json ]; then
    grep -q "\"$CONSENSUS\": {" service.json ||
        fail "This volume does not belong to a $CONSENSUS cluster. Restore the previous value of consensus."
    if grep -q '"embedded": {' service.json; then node=embedded; else node=kubo; fi
    [ "$node" = "$IPFS_NODE" ] || fail "The content of this volume needs ipfs.node=$node, not $IPFS_NODE. Restore that value."
fi

# If nobody has chosen, an empty volume becomes private, and a used one stays as it is.
if [ -z "$IPFS_PRIVATE" ] && { [ ! -e service.json ] || [ -e swarm.key ] || [ -e swarm.key.required ]; }; then
    IPFS_PRIVATE=true
fi
if [ "$IPFS_PRIVATE" = true ]; then
    touch swarm.key.required
    # The key is derived from the cluster secret, and does not reveal it.
    printf '/key/swarm/psk/1.0.0/\n/base16/\n%s\n' "$(echo "ipfs $CLUSTER_SECRET" | sha256sum | cut -c 1-64)" >swarm.key
elif [ -e swarm.key ] || [ -e swarm.key.required ]; then
    [ "$IPFS_SWITCH_TO" = public ] ||
        fail "This volume belongs to a private cluster. Set ipfs.private=true, or ipfs.switchTo=public to publish its content."
    rm -f swarm.key swarm.key.required ipfs/swarm.key.required
fi

# IDENTITIES has one line for each pod, so every peer knows the addresses of the others before they run.
ordinal=${CLUSTER_PEERNAME##*-}
n=0 identity='' others=''
while read -r id key; do
    if [ "$n" -eq "$ordinal" ] && [ -n "$key" ]; then
        identity="{\"id\": \"$id\", \"private_key\": \"$key\"}"
    elif [ "$n" -lt "$REPLICAS" ]; then
        others="${others:+$others,}/dns4/${CLUSTER_PEERNAME%-*}-$n.$PEER_DOMAIN/tcp/9096/p2p/$id"
    fi
    n=$((n + 1))
done <<END
$IDENTITIES
END
unset IDENTITIES
[ -n "$identity" ] ||
    fail "The Secret has no identity for $CLUSTER_PEERNAME. Scale with helm upgrade, or add one to your own Secret."
echo "$identity" >identity.json

set -- --force --consensus "$CONSENSUS"
if [ "$IPFS_NODE" = embedded ]; then
    set -- "$@" --embedded
fi
CLUSTER_PEERADDRESSES=$others ipfs-cluster-service init "$@"
echo "$others" | tr , '\n' >peerstore

# SWARM_ANNOUNCE has one line for each pod.
announce=$(echo "$SWARM_ANNOUNCE" | sed -n "$((ordinal + 1))p")
if [ -n "$announce" ] && [ "$IPFS_NODE" = embedded ]; then
    announce=$announce${CLUSTER_NETWORK_APPENDANNOUNCEMULTIADDRESS:+,$CLUSTER_NETWORK_APPENDANNOUNCEMULTIADDRESS}
    export CLUSTER_NETWORK_APPENDANNOUNCEMULTIADDRESS="$announce"
fi

# A Raft peer with --bootstrap never founds a cluster, so pod 0 has none. It founds one only after all peers in its
# peerstore have reported that they have no state. It therefore cannot found a second cluster after losing its volume.
if [ -z "$others" ] || [ "$CONSENSUS-$ordinal" = raft-0 ]; then
    exec ipfs-cluster-service daemon
fi
exec ipfs-cluster-service daemon --bootstrap "$others"
