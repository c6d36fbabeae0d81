"""The rows that change a folder on three peers, each of which stores it."""

import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from acknowledgement_rows import ONE_MACHINE, TWO_MACHINES, start_peers
from daemons import Figures, Ipfs, Lab, Peer, curl, required_path, wait_for

N_FILES_EACH = 100
N_LARGE = 100_000
N_PUTS = 20
PUT_MEASURES = ["put 10 kB into 100 files: time, ms", "put 10 kB into 100,000 files: time, ms"]


def make_tree(lab: Lab, name: str, n_files: int, n_files_each: int = N_FILES_EACH) -> Path:
    tree = lab.directory / name
    for number in range(n_files):
        directory = tree / str(number // n_files_each)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"file-{number}").write_text(f"file {number} of {name}")
    return tree


def wait_until_settled(peers: list[Peer]) -> None:
    wait_for(lambda: not peers[0].ctl("status", "--filter", "queued,pinning,error"), pause=1)
    for peer in peers:
        peer.wait_until_idle()


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def median_put(lab: Lab, peers: list[Peer], put: Callable[[Path], object]) -> float:
    """Returns the median time, in ms, of storing new files of 10 kB one after another."""
    wait_until_settled(peers)
    files = [lab.directory / f"new-{number}" for number in range(N_PUTS)]
    for file in files:
        file.write_bytes(os.urandom(10_000))

    times = []
    for file in files:
        began = time.monotonic()
        put(file)
        times.append(time.monotonic() - began)
    return statistics.median(times) * 1000


def put_into(peer: Peer, folder: str) -> Callable[[Path], object]:
    return lambda file: curl("-F", f"file=@{file}", f"{peer.rest}/names/{folder}/changes?to=0/")


def put_through_mfs(peer: Peer, root: str) -> Callable[[Path], object]:
    """Returns what a user of Go does instead: change the tree in Kubo's MFS, and update the pin."""
    curl("-X", "POST", f"{peer.rpc}/files/cp?arg=/ipfs/{root}&arg=/tree")

    def put(file: Path) -> None:
        nonlocal root
        cid = json.loads(curl("-F", f"file=@{file}", f"{peer.rpc}/add?pin=false"))["Hash"]
        curl("-X", "POST", f"{peer.rpc}/files/cp?arg=/ipfs/{cid}&arg=/tree/0/{file.name}")
        changed = json.loads(curl("-X", "POST", f"{peer.rpc}/files/flush?arg=/tree"))["Cid"]
        curl("-X", "POST", f"{peer.rest}/pins/{changed}?pin-update={root}")
        root = changed

    return put


def folder_with_kubo(lab: Lab) -> Figures:
    """Neither side waits for a second machine."""
    peers = start_peers(lab, [Ipfs(lab, None) for _ in range(3)], ONE_MACHINE)
    first = peers[0]
    tree = make_tree(lab, "large", N_LARGE)

    if lab.service == required_path("IPFS_CLUSTER_GO"):
        put = put_through_mfs(first, first.ctl("add", "-r", "-Q", tree))
    else:
        first.ctl("put", "-r", tree, "large")
        put = put_into(first, "large")
    return {"put 10 kB into 100,000 files: time, ms": median_put(lab, peers, put)}


def measure_search(lab: Lab, peer: Peer) -> list[float]:
    """Returns the seconds until the first hit and until the end, and the largest size of ctl in MiB."""
    assert lab.service
    ctl = lab.service.with_name("ipfs-cluster-ctl")
    command: list[str | Path] = [ctl, "--host", peer.rest, "find", "--in", "large", "file-"]

    began = time.monotonic()
    search = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert search.stdout
    search.stdout.readline()
    first_hit = time.monotonic() - began

    peak_kib = 0
    n_hits = 1
    for _ in search.stdout:
        n_hits += 1
        # The pipe is too small for the remaining hits, so the process is still there.
        if n_hits == N_LARGE * 9 // 10:
            peak_kib = int(Path(f"/proc/{search.pid}/status").read_text().split("VmHWM:")[1].split()[0])

    assert search.wait() == 0
    assert n_hits == N_LARGE
    return [first_hit, time.monotonic() - began, peak_kib / 1024]


def start_embedded_peers(lab: Lab) -> list[Peer]:
    """Their writes wait for a second machine."""
    return start_peers(lab, [None] * 3, TWO_MACHINES)


def measure_puts(lab: Lab, peers: list[Peer]) -> list[float]:
    """Creates the folders `small` and `large`, and returns the figures of `PUT_MEASURES`."""
    figures = []
    for name, n_files in (("small", 100), ("large", N_LARGE)):
        peers[0].ctl("put", "-r", make_tree(lab, name, n_files), name)
        figures.append(median_put(lab, peers, put_into(peers[0], name)))
    return figures


def embedded_folder(lab: Lab) -> Figures:
    """Kubo has no such commands."""
    names = [*PUT_MEASURES, "add -r of 10,000 files: time, s", "put -r of 10,000 files: time, s",
             "find --inside 100,000 files: first hit, s", "the same: time, s", "the same: memory of ctl, MiB"]
    if not lab.service:
        return dict.fromkeys(names, 0)

    peers = start_embedded_peers(lab)
    first = peers[0]
    figures = measure_puts(lab, peers)

    added = make_tree(lab, "added", 10_000)
    wait_until_settled(peers)
    figures.append(seconds_of(lambda: first.ctl("add", "-r", "-Q", added)))

    tree = make_tree(lab, "put", 10_000)
    wait_until_settled(peers)
    figures.append(seconds_of(lambda: first.ctl("put", "-r", tree, "small/")))

    wait_until_settled(peers)
    return dict(zip(names, figures + measure_search(lab, first)))
