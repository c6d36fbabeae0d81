"""The rows that compare `archive create` with Kubo's `dag export`."""

import hashlib
import os
import time

from cluster_rows import import_pins
from daemons import Figures, Ipfs, Lab, Peer, Row, run


def time_archive(lab: Lab, peer: Peer) -> float:
    began = time.monotonic()
    peer.ctl("archive", "create", lab.directory / "archive")
    return time.monotonic() - began


def archive_large_pin(lab: Lab) -> Figures:
    """Archives through a peer beside Kubo, or exports from Kubo to a file. Both end with an fsync."""
    ipfs, name, car = Ipfs(lab, None), "archive a pin of 1 GiB: time, s", lab.directory / "export.car"
    cid = ipfs.run("add", "-Q", lab.random_file(1024))
    peer = Peer(lab, ipfs).start().ready() if lab.service else None
    if peer:
        peer.ctl("pin", "add", "--wait", cid)
    os.sync()
    ipfs.wait_until_idle()
    if peer:
        return {name: time_archive(lab, peer)}
    began = time.monotonic()
    run("sh", "-c", '"$0" --api="$1" dag export "$2" >"$3" && sync "$3"', lab.kubo, ipfs.api, cid, car,
        env={"IPFS_PATH": str(ipfs.directory)})
    return {name: time.monotonic() - began}


def archive_many_pins(lab: Lab) -> Figures:
    """Archives 100,000 pins of one block each from the embedded node, twice. Kubo has no such command."""
    names = ["archive 100,000 pins: time, s", "archive them again: time, s", "archive them again: new CAR files"]
    if not lab.service:
        return dict.fromkeys(names, 0)
    n_pins, node, car = 100_000, Ipfs(lab, lab.service), lab.directory / "blocks.car"
    with car.open("wb") as file:
        file.write(b"\x11\xa2eroots\x80gversion\x01")
        for data in (b"%d" % number for number in range(n_pins)):
            file.write(bytes([36 + len(data)]) + b"\x01\x55\x12\x20" + hashlib.sha256(data).digest() + data)
    node.run("dag", "import", "--pin-roots=false", car)
    peer = Peer(lab, node, {"ipfs_connector.ipfshttp.node_multiaddress": node.api})
    import_pins(lab, peer, n_pins)
    peer.start().ready().wait_until_idle()
    first = time_archive(lab, peer)
    cars = set(lab.directory.glob("archive/**/*.car"))
    assert cars
    second = time_archive(lab, peer)
    return dict(zip(names, (first, second, len(set(lab.directory.glob("archive/**/*.car")) - cars))))


ROWS: list[Row] = [archive_large_pin, archive_many_pins]
