"""The rows that compare a Rust peer with a Go peer. Both use a real Kubo, whose CPU time is not counted."""

import base64
import hashlib
import itertools
import json
import re
import shutil
import tempfile
import time
from pathlib import Path

from daemons import Figures, Ipfs, Lab, Peer, Process, Row, curl, required_path, run, send_all, wait_for

# Holds the Go datastore that both sides of `takeover` read. Writing it takes minutes.
SHARED = tempfile.TemporaryDirectory()

# The pins of a large pinset are allocated to this peer, which does not exist, so that Kubo has nothing to fetch.
ABSENT_PEER = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM"


def raw_cid(multihash: bytes) -> str:
    return "b" + base64.b32encode(b"\x01\x55" + multihash).decode().lower().rstrip("=")


def inline_cids(numbers: range) -> list[str]:
    """Returns CIDs that contain their own content, so that every daemon has it."""
    return [raw_cid(b"\x00\x08" + number.to_bytes(8, "big")) for number in numbers]


def pin_requests(peer: Peer, numbers: range) -> list[str]:
    return [f"request = POST\nurl = {peer.rest}/pins/{cid}" for cid in inline_cids(numbers)]


def count_lines(url: str) -> int:
    return len(curl(url).splitlines())


def import_pins(lab: Lab, peer: Peer, n_pins: int) -> float:
    """Imports a pinset into a stopped peer, and returns the seconds that this took."""
    path = lab.directory / "pins.json"
    with path.open("w") as file:
        for number in range(n_pins):
            cid = raw_cid(b"\x12\x20" + hashlib.sha256(b"%d" % number).digest())
            print(json.dumps({"cid": cid, "name": f"pin {number}", "type": "pin", "max_depth": -1,
                              "replication_factor_min": 1, "replication_factor_max": 1,
                              "allocations": [ABSENT_PEER]}), file=file)
    began = time.monotonic()
    run(*peer.service, "state", "import", "-f", path)
    return time.monotonic() - began


def large_file(lab: Lab) -> Figures:
    peer, file, reply = Peer(lab, Ipfs(lab, None)).start().ready(), lab.random_file(256), lab.directory / "reply"
    figures = peer.measure("add 256 MiB", lambda: curl("-F", f"file=@{file}", "-o", reply, f"{peer.proxy}/add"))
    cid = json.loads(reply.read_text().splitlines()[-1])["Hash"]
    peer.wait_until_idle()
    url = f"{peer.proxy}/cat?arg={cid}"
    return figures | peer.measure("read it 4 times", lambda: send_all([f"request = POST\nurl = {url}"] * 4, 1))


def directory(lab: Lab) -> Figures:
    ipfs = Ipfs(lab, None)
    peer, files = Peer(lab, ipfs).start().ready(), lab.random_directory(2000)
    api = f"--api=/ip4/127.0.0.1/tcp/{peer.proxy.split(':')[2].split('/')[0]}"
    add = [lab.kubo, api, "add", "-rQ", files]
    return peer.measure("add 2,000 files of 4 KiB", lambda: run(*add, env={"IPFS_PATH": str(ipfs.directory)}))


def small_uploads(lab: Lab) -> Figures:
    peer, files = Peer(lab, Ipfs(lab, None)).start().ready(), lab.random_directory(600).iterdir()
    requests = [f'form = "file=@{file}"\nurl = {peer.rest}/add' for file in files]
    figures = peer.measure("300 uploads of 4 KiB, one at a time", lambda: send_all(requests[:300], 1))
    peer.wait_until_idle()
    return figures | peer.measure("the same, 16 at a time", lambda: send_all(requests[300:], 16))


def pins(lab: Lab) -> Figures:
    peer = Peer(lab, Ipfs(lab, None)).start().ready()
    figures = peer.measure("1,000 pins, one at a time", lambda: send_all(pin_requests(peer, range(1000)), 1))
    peer.wait_until_idle()
    return figures | peer.measure("the same, 64 at a time", lambda: send_all(pin_requests(peer, range(1000, 2000)), 64))


def raft(lab: Lab) -> Figures:
    leader = Peer(lab, Ipfs(lab, None), consensus="raft").start().ready()
    for n_peers in (2, 3):
        Peer(lab, Ipfs(lab, None), consensus="raft").start("--bootstrap", leader.addr).ready()
        leader.ready(n_peers)
    requests = pin_requests(leader, range(1000))
    return leader.measure("1,000 pins on three Raft peers, 64 at a time", lambda: send_all(requests, 64))


def large_pinset(lab: Lab) -> Figures:
    n_pins, peer = 100_000, Peer(lab, Ipfs(lab, None))
    figures = {"import 100,000 pins: time, s": import_pins(lab, peer, n_pins)}
    began = time.monotonic()
    peer.start()
    figures["start with them: time to the first response, s"] = time.monotonic() - began
    peer.wait_until_idle()
    figures["start with them: CPU until idle, s"] = peer.cpu_seconds()
    figures["resident memory, MiB"] = peer.resident_mib()
    figures["disk, MiB"] = sum(path.stat().st_blocks for path in peer.directory.rglob("*")) / 2048
    assert count_lines(f"{peer.rest}/allocations") == n_pins
    figures |= peer.measure("list them", lambda: curl("-o", "/dev/null", f"{peer.rest}/allocations"))

    # Only the first start after an import builds the index.
    peer.process.terminate()
    peer.process.wait()
    peer.start().wait_until_idle()
    return figures | {"start again: CPU until idle, s": peer.cpu_seconds()}


def takeover(lab: Lab) -> Figures:
    """A Rust peer starts on a Go peer's directory. The Go side exports it, which is the first half of a migration."""
    n_pins, peer, go = 1_000_000, Peer(lab, Ipfs(lab, None)), required_path("IPFS_CLUSTER_GO")
    service, prepared = peer.service, Path(SHARED.name) / "pebble"
    if not prepared.exists():
        peer.service = [go, *service[1:]]
        import_pins(lab, peer, n_pins)
        peer.service = service
        shutil.move(peer.directory / "pebble", prepared)
    shutil.copytree(prepared, peer.directory / "pebble")
    began, peak_kib = time.monotonic(), 0
    command = ["state", "export", "-f", lab.directory / "exported"] if lab.service == go else ["daemon"]
    Process.__init__(peer, lab, peer.directory, [*service, *command], {})
    while peer.process.poll() is None and "took over" not in peer.directory.with_suffix(".log").read_text():
        heap = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{peer.process.pid}/status").read_text())
        peak_kib = max(peak_kib, int(heap[1]) if heap else 0)
        time.sleep(0.02)
    seconds = time.monotonic() - began
    if lab.service == go:
        assert (lab.directory / "exported").read_bytes().count(b"\n") == n_pins
    else:
        wait_for(lambda: count_lines(f"{peer.rest}/allocations") == n_pins)
    name = "take over 1,000,000 pins (Go: export them)"
    return {f"{name}: time, s": seconds, f"{name}: heap, MiB": peak_kib / 1024}


def new_member(lab: Lab) -> Figures:
    # By default a Go peer announces its state once a minute, which would hide the work in the wait.
    prompt = {"consensus.crdt.rebroadcast_interval": "2s", "cluster.pubsub.heartbeat_interval": "1s"}
    n_pins, first, second = 20_000, Peer(lab, Ipfs(lab, None), prompt), Peer(lab, Ipfs(lab, None), prompt)
    import_pins(lab, first, n_pins)
    first.start().wait_until_idle()
    began = time.monotonic()
    second.start("--bootstrap", first.addr)
    wait_for(lambda: count_lines(f"{second.rest}/allocations") == n_pins, pause=0.25)
    return {"a new member gets 20,000 imported pins: time, s": time.monotonic() - began}


def idle(lab: Lab) -> Figures:
    ipfs = Ipfs(lab, None)
    peers = [Peer(lab, ipfs) for _ in range(10)]
    for peer in peers:
        (peer.directory / "peerstore").write_text("".join(f"{other.addr}\n" for other in peers if other is not peer))
    for peer, other in itertools.pairwise([peers[0].start(), *peers[1:]]):
        other.start("--bootstrap", peer.addr)
    peers[0].ready(len(peers))
    before = sum(peer.cpu_seconds() for peer in peers)
    time.sleep(30)
    return {"ten idle peers: CPU in 30 s, s": sum(peer.cpu_seconds() for peer in peers) - before,
            "ten idle peers: resident memory of one, MiB": peers[0].resident_mib()}


ROWS: list[Row] = [large_file, directory, small_uploads, pins, raft, large_pinset, takeover, new_member, idle]
