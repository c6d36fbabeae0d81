"""The rows that compare the embedded IPFS node with Kubo."""

import os
import time
from collections.abc import Callable

import link
from daemons import Figures, Ipfs, Lab, Peer, Process, Row, send_all
from helia import Helia


def node_fetch(lab: Lab) -> Figures:
    source = Ipfs(lab, None, link.FAR_IP, link.create(lab))
    contents = {"1 GiB": source.run("add", "-Q", lab.random_file(1024)),
                "10,000 files": source.run("add", "-rQ", lab.random_directory(10_000))}
    figures: Figures = {}
    for transport, addr in (("TCP", source.tcp), ("QUIC", source.quic)):
        node = Ipfs(lab, lab.service, link.NEAR_IP)
        node.run("swarm", "connect", f"{addr}/p2p/{source.run('id', '-f', '<id>')}")
        for name, cid in contents.items():
            figures |= node.measure(f"pin {name} from a Kubo 50 ms away, {transport}", lambda: node.run("pin", "add", cid))
        node.process.kill()
    return figures


def node_local(lab: Lab) -> Figures:
    node, file, files, cids = Ipfs(lab, lab.service), lab.random_file(256), lab.random_directory(2000), []
    figures = node.measure("add 256 MiB", lambda: cids.append(node.run("add", "-Q", file)))
    figures |= node.measure("add 2,000 files of 4 KiB", lambda: cids.append(node.run("add", "-rQ", files)))
    requests = [f"url = {node.gateway}/ipfs/{cids[1]}/{path.name}" for path in files.iterdir()]
    figures |= node.measure("gateway: those files, 64 at a time", lambda: send_all(requests, 64))
    requests = [f"url = {node.gateway}/ipfs/{cids[0]}"] * 4
    return figures | node.measure("gateway: the 256 MiB, 4 times", lambda: send_all(requests, 1))


def node_without_sha(lab: Lab) -> Figures:
    """Masks the SHA extensions of an x86 CPU, for aws-lc and for Go."""
    node = Ipfs(lab, lab.service, prefix=["env", "OPENSSL_ia32cap=~0:~0x20000000", "GODEBUG=cpu.sha=off"])
    requests = [f"url = {node.gateway}/ipfs/{node.run('add', '-Q', lab.random_file(256))}"] * 4
    return node.measure("gateway: 256 MiB, 4 times", lambda: send_all(requests, 1))


def measure_with_client(daemon: Process, name: str, work: Callable[[], object]) -> Figures:
    """Like `Process.measure`, but the CPU time includes that of the commands that `work` runs."""
    def cpu_seconds() -> float:
        times = os.times()
        return daemon.cpu_seconds() + times.children_user + times.children_system

    os.sync()
    daemon.wait_until_idle()
    cpu, began = cpu_seconds(), time.monotonic()
    work()
    return {f"{name}: time, s": time.monotonic() - began, f"{name}: CPU of client and daemon, s": cpu_seconds() - cpu}


def node_get(lab: Lab) -> Figures:
    """Compares `get` from a peer that has the embedded node with `ipfs get` from Kubo. Only the former syncs the files."""
    kubo, figures = Ipfs(lab, None), {}
    daemon: Process = kubo
    command, add = kubo.run, ["add", "-r", "-Q"]
    if lab.service:
        kubo.process.kill()
        node = {"bootstrap": [], "mdns": False, "delegated_routers": [], "gateway_listen_multiaddress": [],
                "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"]}
        daemon = peer = Peer(lab, kubo, {"ipfs_connector.embedded": node}).start().ready()
        command, add = peer.ctl, [*add, "--wait"]
    for name, path in (("12,000 files of 4 KiB", lab.random_directory(12_000)), ("1 GiB", lab.random_file(1024))):
        cid, copy = command(*add, path), path.with_suffix(".copy")
        figures |= measure_with_client(daemon, f"get {name}", lambda: command("get", "--output", copy, cid))
    return figures


def node_helia(lab: Lab) -> Figures:
    node, sender, receiver = Ipfs(lab, lab.service), Helia(lab), Helia(lab)
    addr = f"{node.tcp}/p2p/{node.run('id', '-f', '<id>')}"
    cid = sender.call("add", 30 * 2**20)["cid"]
    sender.call("dial", addr)
    figures = node.measure("pin 30 MiB from Helia", lambda: node.run("pin", "add", cid))
    cid = node.run("add", "-Q", "--cid-version=1", lab.random_file(30))
    receiver.call("dial", addr)
    return figures | node.measure("serve 30 MiB to Helia", lambda: receiver.call("cat", cid))


def node_writes(lab: Lab) -> Figures:
    node, figures = Ipfs(lab, lab.service), {}
    for n_mib, block_kib in ((256, 256), (32, 1)):
        file, before = lab.random_file(n_mib), node.counter("io", "write_bytes")
        node.run("add", "-Q", f"--chunker=size-{block_kib * 1024}", file)
        node.wait_until_idle()
        written = node.counter("io", "write_bytes") - before
        figures[f"bytes written per byte, {block_kib} KiB blocks"] = written / (n_mib * 2**20)
    return figures


def node_collection(lab: Lab) -> Figures:
    node = Ipfs(lab, lab.service)
    for _ in range(10):
        node.run("add", "-Q", lab.random_file(1024))
    node.run("add", "-Q", "--pin=false", lab.random_file(16))
    before = node.counter("io", "rchar")
    figures = node.measure("collect 16 MiB beside 10 GiB", lambda: node.run("repo", "gc", "--silent"))
    return figures | {"that collection: MiB read": (node.counter("io", "rchar") - before) / 2**20}


def node_memory(lab: Lab) -> Figures:
    """Kubo needs a file for each block, which takes too long, so it stores nothing here."""
    node, sizes = Ipfs(lab, lab.service), []
    for n_adds in (1, 9) if lab.service else (0, 0):
        for _ in range(n_adds):
            node.run("add", "-Q", "--raw-leaves", "--chunker=size-35", lab.random_file(10))
        node.run("repo", "gc", "--silent")
        node.wait_until_idle()
        sizes.append(1024 * (node.counter("status", "RssAnon") + node.counter("status", "VmPTE")))
    return {"memory and page tables from 300,000 to 3 million blocks, bytes per block": (sizes[1] - sizes[0]) / 2.7e6}


ROWS: list[Row] = [node_fetch, node_local, node_without_sha, node_get, node_helia, node_writes, node_collection, node_memory]
