"""The rows of `growth` that count the traffic of many members or followers.

Idle traffic is periodic, so each measurement lasts for a whole number of periods.
"""

import json
import math
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from cluster_rows import inline_cids
from daemons import Lab
from members import NODE_SWARM, Member, Plan, Results, firewall

N_REPAIRED_PINS, N_SMALL_REPAIRED_PINS = 500, 100
N_WRITES, N_SMALL_WRITES = 1000, 200
WRITES_PER_SECOND = 200
MAX_CONCURRENT_WRITES = 64
# Traffic counts for at least this long after the work has ended, because gossip about it continues.
TAIL_SECONDS = 2

# The default interval of pings and metrics, and the one of a small run.
PERIOD_SECONDS, SMALL_PERIOD_SECONDS = 15, 2
# With the defaults, this covers one announcement of the heads.
N_IDLE_PERIODS = 4


@dataclass(frozen=True)
class Traffic:
    n_bytes: int
    seconds: float

    def rate(self) -> float:
        return self.n_bytes / self.seconds

    def net_of(self, idle: "Traffic") -> float:
        return self.n_bytes - idle.rate() * self.seconds


def period(plan: Plan) -> int:
    return SMALL_PERIOD_SECONDS if plan.is_small else PERIOD_SECONDS


def intervals(plan: Plan) -> dict[str, Any]:
    """Returns the settings that shorten the period of a small run."""
    if not plan.is_small:
        return {}

    seconds = SMALL_PERIOD_SECONDS
    ttls = {f"informer.{name}.metric_ttl": f"{2 * seconds}s" for name in ("disk", "tags", "pinqueue")}
    return ttls | {"cluster.monitor_ping_interval": f"{seconds}s", "monitor.pubsubmon.check_interval": f"{seconds}s",
                   "cluster.pubsub.heartbeat_interval": "1s"}


def count_upload(plan: Plan, members: Sequence[Member], work: Callable[[], object]) -> Traffic:
    """Returns what the members send from the start of `work` to the end of the period in which it ends."""
    began = time.monotonic()
    before = sum(member.traffic("out") for member in members)
    work()

    elapsed = time.monotonic() - began
    seconds = math.ceil((elapsed + TAIL_SECONDS) / period(plan)) * period(plan)
    time.sleep(seconds - elapsed)
    return Traffic(sum(member.traffic("out") for member in members) - before, seconds)


def count_idle_upload(plan: Plan, members: Sequence[Member]) -> Traffic:
    return count_upload(plan, members, lambda: time.sleep(N_IDLE_PERIODS * period(plan) - TAIL_SECONDS - 1))


def start_cluster(plan: Plan, members: Sequence[Member]) -> None:
    for member in members:
        member.configure({"cluster.peer_addresses": [other.addr for other in members if other is not member]})
        member.start()

    def have_met() -> bool:
        return all(len(member.get("/monitor/metrics/freespace")) == len(members) for member in members)

    plan.wait_until("the peers have met", have_met, pause=1)
    wait_for_meshes(plan)


def wait_for_meshes(plan: Plan) -> None:
    """The meshes of gossipsub form at its heartbeats."""
    time.sleep(2 * period(plan))


def wait_for_pins(plan: Plan, members: Sequence[Member], n_pins: int) -> None:
    plan.wait_until("all peers have the pins", lambda: all(member.metric("pins") == n_pins for member in members))


def repair(lab: Lab, plan: Plan) -> Results:
    """Each pin has one of its two replicas on a peer that is killed."""
    [n_peers] = plan.sizes
    n_pins = N_SMALL_REPAIRED_PINS if plan.is_small else N_REPAIRED_PINS
    settings = intervals(plan) | {"cluster.disable_repinning": False}
    lost, *survivors = members = [Member(lab, settings) for _ in range(n_peers)]
    *cids, last_cid = inline_cids(range(n_pins + 1))

    lost.import_allocated((cid, [lost, survivors[number % len(survivors)]]) for number, cid in enumerate(cids))
    start_cluster(plan, members)
    wait_for_pins(plan, members, n_pins)
    plan.wait_until("the replicas are pinned", lambda: lost.is_healthy(n_pins), pause=2)

    def is_repaired(member: Member) -> bool:
        pins = map(json.loads, member.call("GET", "/allocations").splitlines())
        return all(len(set(pin["allocations"]) - {lost.id}) >= 2 for pin in pins)

    def lose_peer() -> None:
        lost.process.kill()
        plan.wait_until("the pins are repaired", lambda: all(map(is_repaired, survivors)), pause=1)

    busy = count_upload(plan, survivors, lose_peer)

    # One more write joins the heads, which would otherwise add to the idle traffic.
    survivors[0].call("POST", f"/pins/{last_cid}?replication=1")
    wait_for_pins(plan, survivors, n_pins + 1)
    time.sleep(period(plan))
    idle = count_idle_upload(plan, survivors)

    yield "repair", n_peers, {
        "idle traffic of all peers, kB/s": idle.rate() / 1000,
        "time from the loss, in whole periods, s": busy.seconds,
        "traffic for a pin, kB": busy.n_bytes / n_pins / 1000,
        "traffic for a pin, net of idle, kB": busy.net_of(idle) / n_pins / 1000,
    }


def spread_writes(lab: Lab, plan: Plan) -> Results:
    """Sends the same number of pins through one peer, and then through all peers in turn."""
    [n_peers] = plan.sizes
    n_writes = N_SMALL_WRITES if plan.is_small else N_WRITES
    members = [Member(lab, intervals(plan)) for _ in range(n_peers)]
    start_cluster(plan, members)

    def write(writers: Sequence[Member], numbers: range) -> None:
        with ThreadPoolExecutor(MAX_CONCURRENT_WRITES) as pool:
            responses = []
            for number, cid in zip(numbers, inline_cids(numbers), strict=True):
                responses.append(pool.submit(writers[number % len(writers)].call, "POST", f"/pins/{cid}?replication=1"))
                time.sleep(1 / WRITES_PER_SECOND)
        for response in responses:
            response.result()
        wait_for_pins(plan, members, numbers.stop)

    idle = count_idle_upload(plan, members)
    one = count_upload(plan, members, lambda: write(members[:1], range(n_writes)))
    # Otherwise late gossip about the first writes would count for the second.
    time.sleep(period(plan))
    every = count_upload(plan, members, lambda: write(members, range(n_writes, 2 * n_writes)))

    yield "spread_writes", n_peers, {
        "idle traffic of all peers, kB/s": idle.rate() / 1000,
        "a pin through one peer, net of idle, kB": one.net_of(idle) / n_writes / 1000,
        "a pin through all peers, net of idle, kB": every.net_of(idle) / n_writes / 1000,
        "all peers ÷ one peer": every.net_of(idle) / one.net_of(idle),
    }


def followers(lab: Lab, plan: Plan) -> Results:
    """The followers accept no connections, as behind home routers, so the trusted peer relays all their gossip."""
    trusted = Member(lab, intervals(plan))
    trust = {"consensus.crdt.trusted_peers": [trusted.id]}
    trusted.configure(trust)
    settings = intervals(plan) | trust | {"cluster.follower_mode": True, "cluster.peer_addresses": [trusted.addr]}
    members = [Member(lab, settings) for _ in range(max(plan.sizes))]

    ports = ", ".join(f"{member.swarm_port}, {member.swarm_port + NODE_SWARM}" for member in members)
    lab.enter_context(firewall(f"tcp dport {{ {ports} }} tcp flags & (syn | ack) == syn"))
    trusted.start().ready()
    trusted.call("POST", f"/pins/{inline_cids(range(1))[0]}")

    n_started = 0
    for size in plan.sizes:
        for member in members[n_started:size]:
            member.start()
        n_started = size
        wait_for_pins(plan, members[:size], 1)
        wait_for_meshes(plan)
        # Half a minute after its start, each follower asks once for the members' addresses.
        time.sleep(2 * period(plan))

        idle = count_idle_upload(plan, [trusted])
        yield "followers", size, {
            "upload of the trusted peer, kB/s": idle.rate() / 1000,
            # Traffic is also low if followers have dropped out.
            "followers that it knows to be online": len(trusted.get("/monitor/metrics/ping")) - 1,
        }
