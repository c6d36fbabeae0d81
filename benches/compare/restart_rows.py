"""The row of `growth` that restarts one of two peers, each of which holds half of the pins."""

import hashlib
import json
import re
import threading
import time
from collections import Counter
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Self

from cluster_rows import inline_cids, raw_cid
from daemons import Figures, Lab, curl
from members import Member, Plan, Results

SETTINGS = {"cluster.pin_recover_interval": "2h", "pin_tracker.stateless.concurrent_pins": 64,
            "pin_tracker.verify.daily_budget": "0s"}
COLLECTOR_PORT = 4318
# A peer records a span for each request to its daemon.
TRACING = {"observations.tracing.enable_tracing": True, "observations.tracing.sampling_prob": 1,
           "observations.tracing.jaeger_agent_endpoint": f"/ip4/127.0.0.1/tcp/{COLLECTOR_PORT}"}
# Longer than a span waits to be exported.
EXPORT_SECONDS = 2
# A peer learns the sizes of its pins with these requests, at a constant rate and for hours. They are not counted.
BACKGROUND_ENDPOINT = b"files/stat"
# In a large pinset, a peer also searches for lost pins with at most 20 of these requests a second. They are counted apart.
SEARCH_ENDPOINT = b"pin/ls"
# The header of a CAR file whose only root is the empty inline CID.
CAR_HEADER = b"\xa2\x65roots\x81\xd8\x2a\x45\x00\x01\x55\x00\x00\x67version\x01"


class Collector(HTTPServer):
    """Receives a peer's trace spans, and counts those of requests to its IPFS node."""

    def __init__(self, member: Member) -> None:
        super().__init__(("127.0.0.1", COLLECTOR_PORT), SpanHandler)
        self.member = member
        # Locked by the server's thread for each batch of spans.
        self.lock = threading.Lock()
        self.requests: Counter[bytes] = Counter()
        self.n_dropped = 0

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def take_counts(self, name: str) -> Figures:
        """Returns the numbers of requests since the last call."""
        time.sleep(EXPORT_SECONDS)
        with self.lock:
            requests, self.requests = self.requests, Counter()
        del requests[BACKGROUND_ENDPOINT]
        n_listings = requests.pop(SEARCH_ENDPOINT, 0)

        # Dropped spans count too, because only a flood of requests fills the peer's queue of spans.
        n_dropped = self.member.metric("trace_spans_dropped") - self.n_dropped
        self.n_dropped += n_dropped
        return {f"{name}: requests to the node, without `pin/ls`": requests.total() + n_dropped,
                f"{name}: of them `block/stat`": requests[b"block/stat"],
                f"{name}: `pin/ls`, with the background search": n_listings}


class SpanHandler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        spans = self.rfile.read(int(self.headers["Content-Length"]))
        with self.server.lock:
            self.server.requests.update(re.findall(rb"POST /api/v0/([a-z/-]+)", spans))
        self.send_response_only(200)
        self.end_headers()


def multihash(block: bytes) -> bytes:
    return b"\x12\x20" + hashlib.sha256(block).digest()


def write_car(path: Path, blocks: Iterable[bytes]) -> None:
    """Writes raw blocks that are so small that the length of a section fits one byte."""
    with path.open("wb") as file:
        file.write(bytes([len(CAR_HEADER)]) + CAR_HEADER)
        for block in blocks:
            section = b"\x01\x55" + multihash(block) + block
            file.write(bytes([len(section)]) + section)


def start_cluster(lab: Lab, plan: Plan, n_pins: int) -> Member:
    """Returns the peer to restart, once the cluster is healthy."""
    other = Member(lab, SETTINGS)
    member = Member(lab, SETTINGS | {"cluster.peer_addresses": [other.addr]})

    # The other peer's pins need real blocks. Every daemon has an inline CID, so a collection would pin it.
    blocks = [b"%d" % number for number in range(n_pins // 2)]
    car = lab.directory / "blocks.car"
    write_car(car, blocks)
    other.start().ready()
    curl("-F", f"file=@{car}", f"{other.rpc}/dag/import?pin-roots=false")

    pins = [(raw_cid(multihash(block)), [other]) for block in blocks]
    pins += [(cid, [member]) for cid in inline_cids(range(n_pins - len(blocks)))]
    member.import_allocated(pins)
    member.start()

    for peer in (other, member):
        def is_pinned(peer: Member = peer) -> bool:
            return peer.is_healthy(n_pins) and not peer.metric("pins_pin_queued") and not peer.metric("pins_pinning")

        plan.wait_until("all pins are pinned", is_pinned, pause=1)
    return member


def restart(lab: Lab, plan: Plan) -> Results:
    [n_pins] = plan.sizes
    member = start_cluster(lab, plan, n_pins)
    member.stop()
    member.configure(TRACING)

    with Collector(member) as collector:
        began = time.monotonic()
        member.start()
        plan.wait_until("the cluster is healthy", lambda: member.is_healthy(n_pins), pause=0.02)
        figures = {"restart until healthy, s": time.monotonic() - began, "restart: CPU, s": member.cpu_seconds()}
        figures |= collector.take_counts("restart")

        figures |= member.measure("the next collection", lambda: collect(member))
        figures |= collector.take_counts("the next collection")
    yield "restart", n_pins, figures


def collect(member: Member) -> None:
    for result in json.loads(member.call("POST", "/ipfs/gc?local=true"))["peer_map"].values():
        if result.get("error"):
            raise RuntimeError(f"the collection failed: {result['error']}")
