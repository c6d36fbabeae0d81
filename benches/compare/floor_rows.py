"""The work of some rows, sent straight to Kubo. It shows how much of their time a cluster peer can win at most.

Kubo responds to a pin when it has stored it, and a cluster peer earlier. So a peer can be below that floor.
"""

import json
import time
from collections.abc import Callable

import cluster_rows
from daemons import Figures, Ipfs, Lab, Row, curl, run, send_all


def start(lab: Lab) -> tuple[Ipfs, str]:
    """Returns Kubo and the URL of its RPC API."""
    ipfs = Ipfs(lab, None)
    return ipfs, f"http://127.0.0.1:{ipfs.api_port}/api/v0"


def timed(name: str, work: Callable[[], object]) -> Figures:
    began = time.monotonic()
    work()
    return {f"{name}: time, s": time.monotonic() - began}


def large_file(lab: Lab) -> Figures:
    ipfs, rpc = start(lab)
    file = lab.random_file(256)
    reply = lab.directory / "reply"
    figures = timed("add 256 MiB", lambda: curl("-F", f"file=@{file}", "-o", reply, f"{rpc}/add"))
    ipfs.wait_until_idle()

    cid = json.loads(reply.read_text().splitlines()[-1])["Hash"]
    reads = [f"request = POST\nurl = {rpc}/cat?arg={cid}"] * 4
    return figures | timed("read it 4 times", lambda: send_all(reads, 1))


def directory(lab: Lab) -> Figures:
    ipfs, _ = start(lab)
    add = [lab.kubo, f"--api=/ip4/127.0.0.1/tcp/{ipfs.api_port}", "add", "-rQ", lab.random_directory(2000)]
    return timed("add 2,000 files of 4 KiB", lambda: run(*add, env={"IPFS_PATH": str(ipfs.directory)}))


def small_uploads(lab: Lab) -> Figures:
    ipfs, rpc = start(lab)
    requests = [f'form = "file=@{file}"\nurl = {rpc}/add' for file in lab.random_directory(600).iterdir()]
    figures = timed("300 uploads of 4 KiB, one at a time", lambda: send_all(requests[:300], 1))
    ipfs.wait_until_idle()
    return figures | timed("the same, 16 at a time", lambda: send_all(requests[300:], 16))


def pins(lab: Lab) -> Figures:
    ipfs, rpc = start(lab)
    requests = [f"request = POST\nurl = {rpc}/pin/add?arg={cid}" for cid in cluster_rows.inline_cids(range(2000))]
    figures = timed("1,000 pins, one at a time", lambda: send_all(requests[:1000], 1))
    ipfs.wait_until_idle()
    return figures | timed("the same, 64 at a time", lambda: send_all(requests[1000:], 64))


FLOORS: dict[Row, Row] = {
    cluster_rows.large_file: large_file,
    cluster_rows.directory: directory,
    cluster_rows.small_uploads: small_uploads,
    cluster_rows.pins: pins,
}
