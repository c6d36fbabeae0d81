"""The rows that compare three Rust peers whose writes wait for a second machine with three whose writes do not."""

from daemons import Figures, Ipfs, Lab, Peer, Row, curl, send_all

# The settings of the side that waits.
TWO_MACHINES = {"pin_tracker.writes.acknowledgement": "two_machines"}


def measure_uploads(lab: Lab, daemons: list[Ipfs | None]) -> Figures:
    """Uploads through one of three peers, each of which stores every file."""
    peers = [Peer(lab, ipfs) for ipfs in daemons]
    first = peers[0].start().ready()
    for peer in peers[1:]:
        peer.start("--bootstrap", first.addr)
    first.ready(len(peers))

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


def three_peers(lab: Lab) -> Figures:
    return measure_uploads(lab, [Ipfs(lab, None) for _ in range(3)])


def three_embedded_peers(lab: Lab) -> Figures:
    return measure_uploads(lab, [None] * 3)


ROWS: list[Row] = [three_peers, three_embedded_peers]
