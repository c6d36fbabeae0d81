# Retires the peers of the pods from number REPLICAS to PREVIOUS_REPLICAS - 1. STEP is "drain" before these pods are
# deleted, and "remove" afterwards. The Job's deadline limits the waiting.
ids=$(echo "$IDENTITIES" | sed -n "$((REPLICAS + 1)),${PREVIOUS_REPLICAS}p" | cut -d ' ' -f 1)

# Runs a command on the first of the remaining pods that responds.
ctl() {
    for n in $(seq 0 $((REPLICAS - 1))); do
        if ctl_at "$STATEFUL_SET-$n" 5 id >/dev/null 2>&1; then
            ctl_at "$STATEFUL_SET-$n" 60 "$@"
            return
        fi
    done
    echo "None of the $REPLICAS remaining pods responds." >&2
    return 1
}

# wait_for DESCRIPTION COMMAND
wait_for() {
    description=$1
    shift
    until "$@"; do
        echo "Waiting for $description."
        sleep 2
    done
}

has_quorum() {
    raft=$(ctl health raft) && keeps_quorum "$raft" "$ids"
}

is_drained() {
    ctl peers ls 2>&1 | grep "^$1 .*drained, no pin is left" && ctl peers safe-to-stop "$1"
}

is_removed() {
    peers=$(ctl peers ls 2>&1) || return
    if echo "$peers" | grep "^$1 .*missing since"; then
        # A Raft peer that is removed while its pod runs would restart and join again.
        ctl peers rm "$1"
    elif echo "$peers" | grep -E "^$1 \| (ERROR|.* \| Sees )"; then
        n_absent=0
        return 1
    else
        # A peer that never started is no member. A member can be absent from the list too, but only at the moment at
        # which it goes offline. The drain must end, or the peer would get no pins if its pod is created again.
        n_absent=$((n_absent + 1))
        [ "$n_absent" -ge 3 ] || return
        if echo "$peers" | grep "^$1 .*drained"; then ctl peers undrain "$1"; fi
    fi
}

if [ "$STEP" = drain ]; then
    # All drains start first, so that no pin moves to a peer that is leaving too.
    for id in $ids; do
        wait_for "the drain of $id to start" ctl peers drain "$id"
    done
    for id in $ids; do
        wait_for "the pins of $id to move" is_drained "$id"
    done
    if [ "$CONSENSUS" = raft ] && [ -n "$ids" ]; then
        wait_for "a Raft quorum among the remaining pods" has_quorum
    fi
else
    for id in $ids; do
        n_absent=0
        wait_for "$id to go offline" is_removed "$id"
    done
fi
