"""The row that compares what a scrub costs Kubo with what its own `repo verify` does."""

from daemons import Figures, Ipfs, Lab, Peer, Row, wait_for

N_MIB = 1024
CONTINUOUS_SCRUB = {"pin_tracker.verify": {"interval": "1s", "daily_budget": "24h"}}


def scrub(lab: Lab) -> Figures:
    ipfs = Ipfs(lab, None)
    cid = ipfs.run("add", "-Q", lab.random_file(N_MIB))
    ipfs.wait_until_idle()
    if lab.service:
        Peer(lab, ipfs, CONTINUOUS_SCRUB).start().ready().ctl("pin", "add", "--no-status", cid)

    cpu_before = ipfs.cpu_seconds()
    read_before = ipfs.counter("io", "rchar")

    def n_read() -> int:
        return ipfs.counter("io", "rchar") - read_before

    if lab.service:
        wait_for(lambda: n_read() >= 2 * N_MIB * 2**20, pause=0.2)
    else:
        ipfs.run("repo", "verify")
    return {"check 1 GB: CPU of Kubo, s": (ipfs.cpu_seconds() - cpu_before) / n_read() * 1e9}


ROWS: list[Row] = [scrub]
