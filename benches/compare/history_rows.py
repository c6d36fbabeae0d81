"""The rows of `growth` in which a member catches up with a cluster whose history is compacted.

The imported pins are allocated to a peer that does not exist, so no member downloads content.
"""

import math
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from cluster_rows import import_pins, inline_cids
from daemons import Figures, Lab, run
from members import Member, Plan, Results, firewall

N_LIVE_PINS, N_SMALL_LIVE_PINS = 20_000, 1000
N_MISSED_CHANGES = 10
# The number of pins that are added together, and then removed, to make history.
N_CHURNED_PINS = 5000
# A member's traffic counts for this long after it has caught up, in case it still downloads history.
TAIL_SECONDS = 3

EAGER_COMPACTION = {
    "consensus.crdt.compaction": {"delay": "2s", "check_interval": "1s", "min_history_bytes": 1, "history_ratio": 1},
}
# Concurrent writes share a DAG node, unless a batch is limited to one.
ONE_NODE_PER_WRITE = {"consensus.crdt.batching": {"max_batch_size": 1, "max_batch_age": "1s"}}
# These save work that does not change the history.
FAST_WRITES = {"pin_tracker.undo.retention": "0s", "pin_tracker.stateless.concurrent_pins": 1}

LINK_BITS_PER_SECOND = 20_000_000
WRITES_PER_SECOND = 4
# About half of what a snapshot needs for one imported pin. The connection breaks after this many bytes for each pin.
BREAK_BYTES_PER_PIN = 100
BREAK_SECONDS = 2
# A member has caught up once it has been at most `MAX_LAG_SECONDS` behind for `STEADY_SECONDS`.
MAX_LAG_SECONDS = 3
STEADY_SECONDS = 5


class History:
    """A running peer with imported pins, and the changes that follow the import."""

    def __init__(self, lab: Lab, plan: Plan, n_pins: int) -> None:
        self.plan = plan
        self.n_pins = n_pins
        self.n_used_cids = 0
        self.source = Member(lab, EAGER_COMPACTION | ONE_NODE_PER_WRITE | FAST_WRITES)

        import_pins(lab, self.source, n_pins)
        self.start()

    def start(self) -> None:
        self.source.start().ready()
        self.plan.wait_until("the first peer is ready", self.source.is_ready)

    def n_changes(self) -> int:
        """Returns the number of DAG nodes that the peer has written since its start."""
        return self.source.metric("crdt_nodes_made")

    def new_cids(self, n_cids: int) -> list[str]:
        self.n_used_cids += n_cids
        return inline_cids(range(self.n_used_cids - n_cids, self.n_used_cids))

    def write(self, method: str, cids: list[str]) -> None:
        """Pins or unpins the CIDs, and waits until the pinset shows that."""
        self.n_pins += len(cids) if method == "POST" else -len(cids)
        self.source.call_all(method, [f"/pins/{cid}" for cid in cids])
        self.plan.wait_until("the writes are applied", lambda: self.source.metric("pins") == self.n_pins, pause=0.02)

    def churn(self, n_pins: int) -> None:
        """Adds pins and removes them, which leaves only history."""
        cids = self.new_cids(n_pins)
        self.write("POST", cids)
        self.write("DELETE", cids)

    def grow_to(self, n_changes: int) -> None:
        while (n_missing := n_changes - self.n_changes()) > 0:
            self.churn(min(N_CHURNED_PINS, math.ceil(n_missing / 2)))

    def enable_compaction(self) -> None:
        """Writes until the history is large enough for compaction, compared with the pinset."""
        def is_enabled() -> bool:
            self.churn(min(N_CHURNED_PINS, max(N_MISSED_CHANGES, self.n_pins // 100)))
            return self.source.metric("crdt_stored_nodes") < self.n_changes()

        self.plan.wait_until("compaction begins", is_enabled, pause=1)

    def wait_for_compaction(self) -> None:
        self.plan.wait_until("the history is compacted",
                             lambda: self.source.metric("crdt_stored_nodes") < N_MISSED_CHANGES // 2)

    def new_member(self, settings: dict[str, Any]) -> Member:
        return Member(self.source.lab, {"cluster.peer_addresses": [self.source.addr]} | settings)

    def take_offline(self, member: Member) -> None:
        """Keeps the member's connection open until its ping has expired.

        Some releases take an online member without a connection for a Go peer, and stop compacting.
        """
        def is_offline() -> bool:
            return all(ping["peer"] != member.id for ping in self.source.get("/monitor/metrics/ping"))

        member.process.send_signal(signal.SIGSTOP)
        self.plan.wait_until("the member is offline", is_offline)
        member.process.kill()
        member.process.wait()

    def catch_up(self, member: Member) -> Figures:
        """Starts a member, and counts what it receives until it is ready and has the whole pinset."""
        def has_caught_up() -> bool:
            is_merged = member.metric("pins") == self.n_pins and not member.metric("crdt_unfinished_nodes")
            return is_merged and member.is_ready()

        began = time.monotonic()
        member.start()
        self.plan.wait_until("the member has caught up", has_caught_up, pause=0.05)
        figures = {"DAG nodes written": self.n_changes(), "time until ready, s": time.monotonic() - began,
                   "received until ready, kB": member.traffic("in") / 1000}

        time.sleep(TAIL_SECONDS)
        member.wait_until_idle()
        return figures | {"received until idle, kB": member.traffic("in") / 1000}


def long_history(lab: Lab, plan: Plan) -> Results:
    """At each size, a new member joins. It then stops, misses a few changes, and returns."""
    history = History(lab, plan, N_SMALL_LIVE_PINS if plan.is_small else N_LIVE_PINS)

    for size in plan.sizes:
        history.grow_to(size)
        history.wait_for_compaction()

        member = history.new_member({"cluster.monitor_ping_interval": "2s"})
        figures = history.catch_up(member)
        history.take_offline(member)
        if "new_member" in plan.rows:
            yield "new_member", size, figures

        if "returning_member" in plan.rows:
            missed = history.new_cids(N_MISSED_CHANGES)
            history.write("POST", missed)
            history.wait_for_compaction()
            yield "returning_member", size, history.catch_up(member)

            history.take_offline(member)
            history.write("DELETE", missed)


@contextmanager
def slow_link(sender: Member, receiver: Member) -> Iterator[None]:
    """Limits the rate from one peer to the other, whichever of them has dialed."""
    run("ip", "link", "set", "lo", "mtu", "1500")
    run("tc", "-batch", "-", text=f"""
        qdisc add dev lo root handle 1: htb
        class add dev lo parent 1: classid 1:1 htb rate {LINK_BITS_PER_SECOND}bit quantum 1500
        qdisc add dev lo parent 1:1 pfifo limit 100
        filter add dev lo parent 1: u32 match ip sport {sender.swarm_port} 0xffff flowid 1:1
        filter add dev lo parent 1: u32 match ip dport {receiver.swarm_port} 0xffff flowid 1:1
    """.strip() + "\n")
    try:
        yield
    finally:
        run("tc", "qdisc", "delete", "dev", "lo", "root")
        run("ip", "link", "set", "lo", "mtu", "65536")


class SlowJoin:
    """A member that joins while the first peer takes writes."""

    def __init__(self, history: History, member: Member) -> None:
        self.history = history
        self.member = member
        self.written: list[str] = []
        self.began = time.monotonic()

    def elapsed(self) -> float:
        return time.monotonic() - self.began

    def write_for(self, seconds: float) -> None:
        """Pins at a constant rate, and makes up for the time that the caller has spent since the last call."""
        end = self.elapsed() + seconds
        while (due := len(self.written) / WRITES_PER_SECOND) < end:
            time.sleep(max(0, due - self.elapsed()))
            self.written += self.history.new_cids(1)
            self.history.source.call("POST", f"/pins/{self.written[-1]}")

    def break_connection(self) -> None:
        ports = f"{{ {self.history.source.swarm_port}, {self.member.swarm_port} }}"
        # The resets themselves must pass.
        with firewall(*(f"tcp {end} {ports} tcp flags & rst == 0" for end in ("sport", "dport"))):
            self.write_for(BREAK_SECONDS)

    def is_current(self) -> bool:
        recent = self.written[max(0, len(self.written) - MAX_LAG_SECONDS * WRITES_PER_SECOND)]
        has_pins = self.member.metric("pins") >= self.history.n_pins and self.member.has_pin(recent)
        return has_pins and self.member.is_ready()

    def measure(self, timeout: float) -> Figures:
        n_breaks = 0
        caught_up_at = math.inf
        while self.elapsed() < min(timeout, caught_up_at + STEADY_SECONDS):
            self.write_for(1 / WRITES_PER_SECOND)
            if not n_breaks and self.member.traffic("in") >= BREAK_BYTES_PER_PIN * self.history.n_pins:
                self.break_connection()
                n_breaks += 1
            caught_up_at = min(caught_up_at, self.elapsed()) if self.is_current() else math.inf

        return {"time until it has caught up, s": caught_up_at, "received, MB": self.member.traffic("in") / 1e6,
                "broken connections": n_breaks, "log lines about the snapshot": len(self.member.log_lines("snapshot"))}


def slow_join(lab: Lab, plan: Plan) -> Results:
    [n_pins] = plan.sizes
    history = History(lab, plan, n_pins)
    history.enable_compaction()
    history.wait_for_compaction()

    # The interval decides how long blocks are kept for the new member, so the full size needs the default.
    history.source.stop()
    history.source.configure({"consensus.crdt.compaction.check_interval": "1s" if plan.is_small else "30s",
                              "consensus.crdt.batching.max_batch_size": 0})
    history.start()

    member = history.new_member({"observations.log.quiet": False})
    transfer_seconds = n_pins * 2 * BREAK_BYTES_PER_PIN * 8 / LINK_BITS_PER_SECOND
    with slow_link(history.source, member):
        join = SlowJoin(history, member)
        member.start()
        figures = join.measure(timeout=(60 if plan.is_small else 120) + 4 * transfer_seconds)
    yield "slow_join", n_pins, figures
