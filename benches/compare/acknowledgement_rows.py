"""The rows that compare three Rust peers whose writes wait for a second machine with three whose writes do not."""

import time

from daemons import Figures, Ipfs, Lab, Peer, Row, curl, send_all, wait_for

# The settings of the side that does not wait, and of the one that does. Earlier releases need the latter.
ONE_MACHINE = {"pin_tracker.writes.acknowledgement": "one_machine"}
TWO_MACHINES = {"pin_tracker.writes.acknowledgement": "two_machines"}

# The size of the MFS tree that is written to, and the number of measured commands.
N_DIRECTORIES = 100
N_FILES_EACH = 100
N_WRITES = 200


def start_peers(lab: Lab, daemons: list[Ipfs | None], changes: dict[str, str] | None = None) -> list[Peer]:
    peers = [Peer(lab, ipfs, changes) for ipfs in daemons]
    first = peers[0].start().ready()
    for peer in peers[1:]:
        peer.start("--bootstrap", first.addr)
    first.ready(len(peers))
    return peers


def measure_uploads(lab: Lab, daemons: list[Ipfs | None]) -> Figures:
    """Uploads through one of three peers, each of which stores every file."""
    peers = start_peers(lab, daemons)
    first = peers[0]

    def upload(name: str, requests: list[str], n_parallel: int) -> Figures:
        for peer in peers:
            peer.wait_until_idle()
        return first.measure(name, lambda: send_all(requests, n_parallel))

    def request(file: object) -> str:
        return f'form = "file=@{file}"\nurl = {first.rest}/add'

    small = [request(file) for file in lab.random_directory(600).iterdir()]
    figures = upload("300 uploads of 4 KiB, one at a time", small[:300], 1)
    figures |= upload("the same, 16 at a time", small[300:], 16)
    figures |= upload("add 256 MiB", [request(lab.random_file(256))], 1)

    assert len(curl(f"{first.rest}/allocations").splitlines()) == len(small) + 1
    return figures


def add_tree(lab: Lab, peer: Peer) -> None:
    """Fills the MFS of a peer, and waits until every peer has the files."""
    tree = lab.directory / "tree"
    for number in range(N_DIRECTORIES * N_FILES_EACH):
        directory = tree / str(number % N_DIRECTORIES)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(number)).write_text(f"file {number}")

    root = peer.ctl("add", "-r", "-Q", "--wait", tree)
    curl("-X", "POST", f"{peer.proxy}/files/cp?arg=/ipfs/{root}&arg=/tree")
    wait_for(lambda: "mfs/" in peer.ctl("pin", "ls"))
    wait_for(lambda: not peer.ctl("status", "--filter", "queued,pinning,error"), pause=1)


def measure_mfs(lab: Lab, daemons: list[Ipfs | None]) -> Figures:
    """Writes small files into a large MFS tree, which each of three peers stores."""
    peers = start_peers(lab, daemons, {"api.ipfsproxy.mode": "kubo"})
    first = peers[0]
    add_tree(lab, first)
    files = list(lab.random_directory(3 * N_WRITES).iterdir())

    def write(name: str, options: str, n_parallel: int) -> Figures:
        for peer in peers:
            peer.wait_until_idle()

        requests = []
        for number in range(N_WRITES):
            file = files.pop()
            path = f"/tree/{number % N_DIRECTORIES}/{file.name}"
            url = f"{first.proxy}/files/write?arg={path}&create=true{options}"
            requests.append(f'form = "file=@{file}"\nurl = "{url}"')

        began = time.monotonic()
        send_all(requests, n_parallel)
        return {f"{name}: time for each, ms": (time.monotonic() - began) * 1000 / N_WRITES}

    figures = write("files write, one at a time", "", 1)
    figures |= write("the same, 16 at a time", "", 16)
    figures |= write("the same, one at a time with --flush=false", "&flush=false", 1)
    return figures


def three_peers(lab: Lab) -> Figures:
    return measure_uploads(lab, [Ipfs(lab, None) for _ in range(3)])


def three_embedded_peers(lab: Lab) -> Figures:
    return measure_uploads(lab, [None] * 3)


def mfs_writes(lab: Lab) -> Figures:
    return measure_mfs(lab, [Ipfs(lab, None) for _ in range(3)])


def embedded_mfs_writes(lab: Lab) -> Figures:
    return measure_mfs(lab, [None] * 3)


ROWS: list[Row] = [three_peers, three_embedded_peers, mfs_writes, embedded_mfs_writes]
