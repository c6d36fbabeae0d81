"""The rows that measure one new copy of each pin: after a request, after the loss of a peer, and in a drain.

Four peers keep two replicas. The three rows are the phases of one run, in which Go always uses Kubo. Go has no drain,
so it gets `peers rm`, which verifies nothing. A phase ends when the daemons show the new copies and the old are gone.
"""

import json
import os
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from daemons import WAIT_SECONDS, Figures, Ipfs, Lab, Peer, Row, curl, edit_json, required_path, run, send_all

N_PEERS = 4
# The name of each load, with the number of its pins and the size of one.
LOADS = {"small": (int(os.environ.get("RECOVERY_PINS", "3000")), 4096), "large": (4, 64 << 20)}
# The intervals are a third of their defaults, so that a lost peer is noticed sooner.
SETTINGS = {
    "cluster.disable_repinning": False,
    "cluster.replication_factor_min": 2,
    "cluster.replication_factor_max": 2,
    "cluster.monitor_ping_interval": "5s",
    "monitor.pubsubmon.check_interval": "5s",
    "informer.disk.metric_ttl": "10s",
    "informer.tags.metric_ttl": "10s",
    "informer.pinqueue.metric_ttl": "10s",
}

# The figures of each phase, by program, load and use of the embedded node.
RESULTS: dict[tuple[Path | None, str, bool], dict[str, Figures]] = {}


def is_go(lab: Lab) -> bool:
    return lab.service == required_path("IPFS_CLUSTER_GO")


def pins_of(peer: Peer) -> set[str]:
    return set(json.loads(curl("-XPOST", f"{peer.rpc}/pin/ls?type=recursive")).get("Keys") or {})


class Cluster:
    """The running peers, each with its Kubo unless it has an embedded node."""

    def __init__(self, lab: Lab, is_embedded: bool) -> None:
        self.lab = lab
        self.cids: list[str] = []
        daemons = [None if is_embedded else Ipfs(lab, None) for _ in range(N_PEERS)]
        self.members = {Peer(lab, daemon, SETTINGS): daemon for daemon in daemons}

        for peer in self.members:
            others = [other.addr for other in self.members if other is not peer]
            edit_json(peer.directory / "service.json", {"cluster.peer_addresses": others})
            peer.start()
        self.connect_daemons()
        self.count_traffic()

    def connect_daemons(self) -> None:
        addresses: list[str] = []
        for peer in self.members:
            peer.ready(N_PEERS)
            for address in addresses:
                curl("-XPOST", f"{peer.rpc}/swarm/connect?arg={address}")
            own = json.loads(curl("-XPOST", f"{peer.rpc}/id"))["Addresses"]
            addresses.append(next(address for address in own if "/tcp/" in address))

    def count_traffic(self) -> None:
        ports = ", ".join(str(peer.swarm_port) for peer in self.members)
        run("nft", "-f", "-", text=f"""table ip recovery {{
            counter peers {{}}
            chain out {{
                type filter hook output priority 0
                tcp sport {{ {ports} }} counter name peers accept
                tcp dport {{ {ports} }} counter name peers
            }}
        }}\n""")
        self.lab.callback(run, "nft", "delete", "table", "ip", "recovery")

    def store(self, peer: Peer, n_files: int, n_bytes: int) -> None:
        """Puts files into the daemon of a peer, without pinning them."""
        directory, _ = self.lab.allocate()
        for number in range(n_files):
            (directory / str(number)).write_bytes(os.urandom(n_bytes))

        forms = "".join(f"form = file=@{path}\n" for path in directory.iterdir())
        added = run("curl", "-fsS", "--noproxy", "*", "-K", "-", f"{peer.rpc}/add?pin=false&cid-version=1&quiet=true",
                    "-H", "Connection: close", text=forms)
        self.cids = [json.loads(line)["Hash"] for line in added.splitlines()]
        assert len(self.cids) == n_files

    def kill(self, peer: Peer) -> None:
        for process in (peer, self.members.pop(peer)):
            if process:
                process.process.kill()

    def costs(self) -> Figures:
        peers = sum(peer.cpu_seconds() for peer in self.members)
        daemons = sum(daemon.cpu_seconds() for daemon in self.members.values() if daemon)
        counter = json.loads(run("nft", "-j", "list", "counter", "ip", "recovery", "peers"))["nftables"][-1]
        return {"CPU of the peers, s": peers, "CPU of Kubo, s": daemons, "all CPU, s": peers + daemons,
                "MB between peers": counter["counter"]["bytes"] / 1e6}

    def measure(self, action: Callable[[], object], old: Peer | None) -> Figures:
        """Runs `action`, and waits until every pin has two copies without the peer `old`."""
        staying = [peer for peer in self.members if peer is not old]
        pause = max(0.25, len(self.cids) / 2000)
        before = self.costs()
        deadline = time.monotonic() + WAIT_SECONDS

        def rest() -> None:
            assert time.monotonic() < deadline, "the phase does not end"
            time.sleep(pause)

        def n_copied() -> int:
            copies = Counter(cid for peer in staying for cid in pins_of(peer))
            return sum(copies[cid] >= 2 for cid in self.cids)

        with ThreadPoolExecutor(1) as background:
            acting = background.submit(action)
            began = time.monotonic()
            while n_copied() == 0:
                began = time.monotonic()
                rest()
            while n_copied() < len(self.cids):
                rest()
            took = time.monotonic() - began
            acting.result()

        while old and self.needs(old, staying[0]):
            rest()
        return {"first copy to last, s": took} | {name: cost - before[name] for name, cost in self.costs().items()}

    def needs(self, old: Peer, witness: Peer) -> bool:
        has_copies = old in self.members and not pins_of(old).isdisjoint(self.cids)
        return has_copies or old.id in curl(f"{witness.rest}/allocations")


def run_phases(lab: Lab, load: str, is_embedded: bool) -> dict[str, Figures]:
    cluster = Cluster(lab, is_embedded)
    first, second, spare, _ = cluster.members
    cluster.store(first, *LOADS[load])

    holders = f"user-allocations={first.id},{second.id}"
    requests = [f"request = POST\nurl = {first.rest}/pins/{cid}?{holders}" for cid in cluster.cids]
    phases = {"replicate": cluster.measure(lambda: send_all(requests, 8), None)}

    cluster.kill(second)
    phases["repair"] = cluster.measure(lambda: None, second)

    def start_drain() -> None:
        if is_go(lab):
            # Go moves the pins, and then responds that a CRDT cluster cannot remove a peer.
            run("curl", "-s", "--noproxy", "*", "-XDELETE", f"{spare.rest}/peers/{first.id}")
        else:
            curl("-XPOST", f"{first.rest}/peers/{first.id}/drain")

    phases["drain"] = cluster.measure(start_drain, first)
    return phases


def phases_of(lab: Lab, load: str, is_embedded: bool) -> dict[str, Figures]:
    """Runs the phases, unless another row has."""
    key = (lab.service, load, is_embedded)
    if key not in RESULTS:
        with Lab(lab.allocate()[0], lab.service, lab.kubo) as own:
            RESULTS[key] = run_phases(own, load, is_embedded)
    return RESULTS[key]


def figures_of(lab: Lab, phase: str) -> Figures:
    figures = {}
    for load in LOADS:
        with_kubo = phases_of(lab, load, False)[phase]
        embedded = phases_of(lab, load, not is_go(lab))[phase]
        # A few large copies end at the same time, so the span between them says nothing.
        span = ["first copy to last, s"] if load == "small" else []
        for name in (*span, "CPU of the peers, s", "CPU of Kubo, s", "MB between peers"):
            figures[f"{load} pins: {name}"] = with_kubo[name]
        for name in (*span, "all CPU, s"):
            figures[f"{load} pins, embedded node: {name}"] = embedded[name]
    return figures


def replicate(lab: Lab) -> Figures:
    return figures_of(lab, "replicate")


def repair(lab: Lab) -> Figures:
    return figures_of(lab, "repair")


def drain(lab: Lab) -> Figures:
    return figures_of(lab, "drain")


ROWS: list[Row] = [replicate, repair, drain]
