#!/bin/busybox sh
# shellcheck shell=sh
# The first process of the emulated machine with pages of 16 KiB. See check_pages in checks.sh.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
ip link set lo up
grep -m 1 KernelPageSize /proc/self/smaps
export HOME=/tmp

IPFS_CLUSTER_PATH=/old ipfs-cluster-service up &
until ipfs-cluster-ctl --host /ip4/127.0.0.1/tcp/@PORT@ cat old.txt 2>/dev/null; do sleep 2; done
kill $!
wait

echo "on large pages" >/tmp/new.txt
ipfs-cluster-service up --private &
until ipfs-cluster-ctl add --wait /tmp/new.txt 2>/dev/null; do sleep 2; done
ipfs-cluster-ctl cat new.txt
poweroff -f
