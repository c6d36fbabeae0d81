# shellcheck shell=bash disable=SC2154
# The checks of tests/platforms/run that start peers. That script sets `platform`, `emulator`,
# `native`, `foreign` and `lab`. A peer has a number from 1 to 9, and a kind: `native` or `foreign`.

# An emulated debug build is slow.
TIMEOUT_SECONDS=1800

# The ports of a peer begin with these digits, followed by its number.
PORTS=${PLATFORM_PORTS:-291}

declare -A pids=()

fail() {
    echo "$1" >&2
    tail -n 10 "$lab"/*.log >&2
    exit 1
}

# retry COMMAND...: repeats a command until it succeeds.
retry() {
    local deadline=$((SECONDS + TIMEOUT_SECONDS))
    until "$@" &>/dev/null; do
        [ $SECONDS -lt $deadline ] || fail "this never succeeded: $*"
        sleep 1
    done
}

# prints PATTERN COMMAND...: succeeds if a line of the output matches, whatever the exit status.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    grep -qE -- "$1" <<<"$output"
}

# become KIND PROGRAM NUMBER ARGUMENT...: replaces the shell with a program for the peer NUMBER.
become() {
    local address=/ip4/127.0.0.1/tcp/$PORTS$3
    export IPFS_CLUSTER_PATH=$lab/peer$3 CLUSTER_PEERNAME=peer$3 HOME=$lab
    export CLUSTER_LISTENMULTIADDRESS=${address}0 CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS=${address}1
    export CLUSTER_IPFSPROXY_LISTENMULTIADDRESS=${address}2
    export CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS=${address}3

    # One file is all programs, by the name that it is called by.
    if [ "$1" = native ]; then
        exec -a "ipfs-cluster-$2" "$native" "${@:4}"
    fi
    exec "${emulator[@]}" -0 "ipfs-cluster-$2" "$foreign" "${@:4}"
}

# service KIND NUMBER ARGUMENT...
service() {
    (become "$1" service "${@:2}")
}

# ctl KIND NUMBER ARGUMENT...
ctl() {
    (become "$1" ctl "$2" --host "/ip4/127.0.0.1/tcp/$PORTS${2}1" "${@:3}")
}

# start KIND NUMBER FLAG...: runs `up`, and waits until the peer is ready.
start() {
    become "$1" service "$2" up "${@:3}" &>>"$lab/peer$2.log" &
    pids[$2]=$!
    retry is_ready "$2"
}

is_ready() {
    curl -fsS "http://127.0.0.1:$PORTS${1}1/health/ready"
}

# stop NUMBER [SIGNAL]
stop() {
    kill -s "${2:-TERM}" "${pids[$1]}" 2>/dev/null || true
    wait "${pids[$1]}" 2>/dev/null || true
    unset "pids[$1]"
}

stop_peers() {
    local number
    for number in "${!pids[@]}"; do stop "$number" KILL; done
}

# holds NUMBER CID FILE: succeeds if the peer's own node has the content of the file.
holds() {
    curl -fsS -X POST "http://127.0.0.1:$PORTS${1}2/api/v0/cat?offline=true&arg=$2" | cmp - "$3"
}

sees_peers() {
    [ "$(ctl native "$1" health metrics freespace | grep -c '^12D3Koo')" = "$2" ]
}

invitation() {
    service native "$1" invite 2>/dev/null | grep -o 'join1_[^ ]*'
}

# One native and two foreign peers go through the README's example, a failure and an archive.
check_cluster() {
    local number hello data
    start native 1 --private
    # With --join the program starts itself again, which the emulator cannot do.
    for number in 2 3; do IPFS_CLUSTER_JOIN=$(invitation 1) start foreign "$number"; done
    retry sees_peers 2 3

    echo "Hello, cluster" >"$lab/hello.txt"
    hello=Qmc5ryxCbv4si2sTUSsWAaGfcqpe9xcb9Eict2U3XjC8v7
    prints "$hello" curl -fsS -F "file=@$lab/hello.txt" "http://127.0.0.1:${PORTS}22/api/v0/add" ||
        fail "the README's file has got another CID"
    for number in 1 2 3; do retry holds "$number" "$hello" "$lab/hello.txt"; done

    stop 3 KILL
    head -c 3000000 /dev/urandom >"$lab/data"
    data=$(ctl foreign 2 add -Q "$lab/data")
    retry prints 'peer3 is offline' ctl foreign 2 health summary
    start foreign 3
    for number in 1 2 3; do retry holds "$number" "$data" "$lab/data"; done

    ctl foreign 2 archive create "$lab/archive"
    ctl native 1 archive verify "$lab/archive"
    stop_peers
    start foreign 4 --private
    ctl foreign 4 archive restore --allow-public "$lab/archive"
    retry holds 4 "$data" "$lab/data"
}

check_move() {
    move_directory native foreign 5
    move_directory foreign native 6
}

# move_directory FROM TO NUMBER: one kind writes a peer's directory, and the other runs it.
move_directory() {
    local cid before
    start "$1" "$3" --private
    head -c 1000000 /dev/urandom >"$lab/moved"
    cid=$(ctl "$1" "$3" add -Q --wait "$lab/moved")

    # A killed peer leaves its write-ahead log.
    stop "$3" KILL

    if [ "$platform" = armhf ]; then
        before=$(sha256sum <"$lab/peer$3"/lmdb/data.mdb)
        prints 'bit program has written it.*state export' service "$2" "$3" up ||
            fail "the database of another word size was not refused with advice"
        [ "$before" = "$(sha256sum <"$lab/peer$3"/lmdb/data.mdb)" ] || fail "the refusal changed it"

        service "$1" "$3" state export -f "$lab/pins$3.json"
        mv "$lab/peer$3/lmdb" "$lab/lmdb$3"
        service "$2" "$3" state import --force "$lab/pins$3.json"
    fi

    start "$2" "$3"
    retry prints PINNED ctl "$2" "$3" status "$cid"
    holds "$3" "$cid" "$lab/moved"
    stop "$3"
}

# The foreign programs store and restore a file whose end lies beyond 32 bits.
check_large_file() {
    local cid
    truncate -s 4100M "$lab/large"
    echo "the end" >>"$lab/large"

    start foreign 7 --private
    cid=$(ctl foreign 7 add -Q --wait --chunker size-1048576 --raw-leaves "$lab/large")
    ctl foreign 7 get "$cid" "$lab/large.saved"
    cmp "$lab/large" "$lab/large.saved"
    rm "$lab/large.saved"
}

# A peer with 100,000 pins serves a download. The figure includes the emulator's own memory.
check_memory() {
    local cid peak_kb
    start native 8 --private
    head -c 100000000 /dev/urandom >"$lab/film"
    cid=$(ctl native 8 add -Q --wait "$lab/film")
    stop 8

    service native 8 state export -f "$lab/many.json"
    tests/platforms/pins.py 100000 >>"$lab/many.json"
    service native 8 state import --force "$lab/many.json"
    start native 8
    retry prints '^Health: healthy' ctl native 8 health summary
    stop 8

    # The emulator keeps a record for each page of the map.
    CLUSTER_LMDB_MAPSIZEBYTES=$((1 << 30)) start foreign 8
    retry prints '^Health: healthy' ctl native 8 health summary
    ctl native 8 cat "$cid" | cmp - "$lab/film"

    peak_kb=$(awk '/^VmHWM/ { print $2 }' "/proc/${pids[8]}/status")
    echo "The peer has used at most $((peak_kb * 1024 / 1000000)) MB."
    [ "$peak_kb" -lt 500000 ] || fail "that is more than 512 MB"
}

# A kernel with pages of 16 KiB runs a new peer, and one whose directory has had pages of 4 KiB.
check_pages() {
    if [ -z "${KERNEL_16K:-}" ] || [ -z "${BUSYBOX_ARM64:-}" ]; then
        echo "skipped: KERNEL_16K and BUSYBOX_ARM64 name the kernel and a static BusyBox"
        return
    fi

    local root=$lab/root
    mkdir -p "$root"/{bin,dev,proc,tmp}
    echo "from small pages" >"$lab/old.txt"
    start native 9 --private
    ctl native 9 add --wait "$lab/old.txt"
    stop 9

    cp -a "$lab/peer9" "$root/old"
    cp -a /usr/aarch64-linux-gnu/lib "$root/lib"
    rm -f "$root"/lib/*.a
    cp "$BUSYBOX_ARM64" "$root/bin/busybox"
    aarch64-linux-gnu-strip -o "$root/bin/ipfs-cluster-service" "$foreign"
    ln -s ipfs-cluster-service "$root/bin/ipfs-cluster-ctl"
    sed "s/@PORT@/${PORTS}91/" tests/platforms/init.sh >"$root/init"
    chmod +x "$root/init"
    (cd "$root" && find . | cpio --quiet -o -H newc) >"$lab/initrd"

    timeout $TIMEOUT_SECONDS qemu-system-aarch64 -M virt -cpu cortex-a76 -m 2048 -nographic -nic none \
        -no-reboot -kernel "$KERNEL_16K" -initrd "$lab/initrd" -append "quiet panic=-1" \
        </dev/null &>"$lab/kernel.log" || true

    local line
    for line in 'KernelPageSize: *16 kB' 'from small pages' 'on large pages'; do
        grep -a "^$line" "$lab/kernel.log" || fail "the machine has not printed \"$line\""
    done
}
