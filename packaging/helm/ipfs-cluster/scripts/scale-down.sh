# Retires the peers of the pods from number REPLICAS to PREVIOUS_REPLICAS - 1. STEP is "drain" before these pods are
# deleted, and "remove" afterwards. The Job's deadline limits the waiting.
ctl() {
    ipfs-cluster-ctl --host "/dns4/$STATEFUL_SET-0.$PEER_DOMAIN/tcp/9094" --force-http --timeout 60 "$@"
}
ids=$(echo "$IDENTITIES" | sed -n "$((REPLICAS + 1)),${PREVIOUS_REPLICAS}p" | cut -d ' ' -f 1)

if [ "$STEP" = drain ]; then
    # All drains start first, so that no pin moves to a peer that is leaving too.
    for id in $ids; do
        ctl peers drain "$id"
    done
    for id in $ids; do
        until ctl peers ls 2>&1 | grep "$id.*drained, no pin is left" && ctl peers safe-to-stop "$id"; do
            echo "Waiting for the pins of $id to move."
            sleep 2
        done
    done
else
    for id in $ids; do
        # A Raft peer that is removed while its pod runs would restart and join again.
        until ctl peers ls 2>&1 | grep "$id.*missing since" && ctl peers rm "$id"; do
            echo "Waiting for $id to go offline."
            sleep 2
        done
    done
fi
