# Runs before Kubernetes stops the peer. The peer keeps working meanwhile.

# Sets `raft` to the output of `health raft`, if the peer knows a leader. It allows time for an election.
read_health() {
    for _ in 1 2 3 4 5; do
        if raft=$(ipfs-cluster-ctl --force-http --timeout 5 health raft) && knows_leader "$raft"; then return; fi
        sleep 2
    done
    return 1
}

# Succeeds if the Raft quorum would be lost with this peer, and the return of another member would prevent that.
is_needed() {
    read_health && [ "$(voters "$raft" | wc -l)" -gt 2 ] && ! keeps_quorum "$raft" "${raft%% *}"
}

# A StatefulSet replaces a pod even if one with a lower number is down.
deadline=$(($(date +%s) + QUORUM_WAIT_SECONDS))
while [ "$CONSENSUS" = raft ] && [ "$(date +%s)" -lt "$deadline" ] && is_needed; do
    echo "Waiting for another Raft member to return."
    sleep 2
done

# Services and Ingresses send new requests to the pod until they have learned that it is stopping.
sleep "$STOP_DELAY_SECONDS"
