"""The rows that compare the embedded IPFS node with Kubo."""

import link
from daemons import Figures, Ipfs, Lab, Row, send_all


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


ROWS: list[Row] = [node_fetch, node_local]
