"""The peers of `growth`, which are observed only through interfaces that every release has."""

import http.client
import json
import re
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import Any

from daemons import Figures, Lab, Peer, Process, edit_json, run

# The row, the size and the figures of each measurement.
Results = Iterator[tuple[str, int, Figures]]

# The limit on one request or wait. A step with a million pins can take many minutes.
TIMEOUT_SECONDS = 3600
SMALL_TIMEOUT_SECONDS = 120
# The offsets of a peer's ports from its swarm port.
REST, NODE_SWARM, METRICS = -3, 2, 3
# The peer syncs concurrent writes together.
N_WRITING_CONNECTIONS = 64


@dataclass(frozen=True)
class Plan:
    """What the command line asks of an experiment."""

    rows: Sequence[str]
    sizes: Sequence[int]
    is_small: bool

    def wait_until(self, what: str, holds: Callable[[], object], pause: float = 0.2) -> None:
        timeout = SMALL_TIMEOUT_SECONDS if self.is_small else TIMEOUT_SECONDS
        deadline = time.monotonic() + timeout
        while not holds():
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited for {timeout} s until {what}")
            time.sleep(pause)


class Member(Peer):
    """A peer with an embedded node and metrics."""

    def __init__(self, lab: Lab, settings: dict[str, Any]) -> None:
        super().__init__(lab, None)
        self.configure({
            "cluster.peername": self.directory.name,
            "ipfs_connector.embedded.delegated_routers": [],
            "observations.log.quiet": True,
            "observations.metrics.enable_stats": True,
            "observations.metrics.prometheus_endpoint": f"/ip4/127.0.0.1/tcp/{self.swarm_port + METRICS}",
        } | settings)

    def configure(self, settings: dict[str, Any]) -> None:
        edit_json(self.directory / "service.json", settings)

    def start(self, *args: str) -> "Member":
        """Waits for the REST API, and fails at once if the peer exits."""
        Process.__init__(self, self.lab, self.directory, [*self.service, "daemon", *args], {})
        while self.process.poll() is None:
            try:
                self.request("GET", "/version")
                return self
            except ConnectionError:
                time.sleep(0.01)
        raise RuntimeError(f"{self.directory.name} exited with status {self.process.returncode}")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def request(self, method: str, path: str, api: int = REST) -> tuple[int, str]:
        """Returns the status and the body of a response."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.swarm_port + api, TIMEOUT_SECONDS)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def call(self, method: str, path: str, api: int = REST) -> str:
        """Returns the body of a successful response."""
        status, body = self.request(method, path, api)
        if status >= 300:
            raise RuntimeError(f"{method} {path} on {self.directory.name} failed with {status}: {body}")
        return body

    def call_all(self, method: str, paths: Sequence[str]) -> None:
        """Sends some thousand requests with HTTP pipelining, which leaves nearly all of the CPU to the peer."""
        with ExitStack() as stack:
            connections = []
            for first in range(min(N_WRITING_CONNECTIONS, len(paths))):
                requests = [f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n"
                            for path in paths[first::N_WRITING_CONNECTIONS]]
                connection = socket.create_connection(("127.0.0.1", self.swarm_port + REST), TIMEOUT_SECONDS)
                connections.append(stack.enter_context(connection))
                connection.sendall(("\r\n".join(requests) + "Connection: close\r\n\r\n").encode())
            responses = b"".join(stack.enter_context(one.makefile("rb")).read() for one in connections)

        if n_failed := len(paths) - responses.count(b"HTTP/1.1 200 "):
            example = re.search(rb"HTTP/1.1 (?!200).{0,600}", responses, re.DOTALL)
            cause = example[0].decode() if example else "the connection was closed"
            raise RuntimeError(f"{n_failed} {method} requests to {self.directory.name} failed: {cause}")

    def get(self, path: str) -> Any:
        return json.loads(self.call("GET", path))

    def metric(self, name: str) -> int:
        found = re.search(rf"^ipfscluster_{name}(?:{{.*}})? (\S+)", self.call("GET", "/metrics", METRICS), re.MULTILINE)
        if not found:
            raise RuntimeError(f"{self.directory.name} has no metric ipfscluster_{name}")
        return int(float(found[1]))

    def traffic(self, direction: str) -> int:
        """Returns the bytes of all cluster protocols since the start. `direction` is `in` or `out`."""
        return sum(row[f"total_{direction}"] for row in self.get("/health/bandwidth").values())

    def has_pin(self, cid: str) -> bool:
        return self.request("GET", f"/allocations/{cid}")[0] == 200

    def is_ready(self) -> bool:
        return self.request("GET", "/health/ready")[0] == 204

    def is_healthy(self, n_pins: int) -> bool:
        summary = self.get("/health/summary")
        return summary["state"] == "healthy" and summary.get("pins") == n_pins and not summary.get("notes")

    def log_lines(self, text: str) -> list[str]:
        return [line for line in self.directory.with_suffix(".log").read_text().splitlines() if text in line]

    def import_allocated(self, pins: Iterable[tuple[str, Sequence[Peer]]]) -> None:
        """Imports CIDs, each with the peers that it is allocated to. This peer must be stopped."""
        path = self.lab.directory / "pins.json"
        with path.open("w") as file:
            for cid, holders in pins:
                pin = {"cid": cid, "type": "pin", "max_depth": -1, "allocations": [peer.id for peer in holders],
                       "replication_factor_min": len(holders), "replication_factor_max": len(holders)}
                print(json.dumps(pin), file=file)
        run(*self.service, "state", "import", "-f", path)
        path.unlink()


@contextmanager
def firewall(*matches: str) -> Iterator[None]:
    """Resets the TCP connections whose packets match one of these nftables expressions."""
    rules = "".join(f"{match} reject with tcp reset\n" for match in matches)
    run("nft", "-f", "-", text=f"table inet growth {{\nchain in {{\ntype filter hook input priority 0\n{rules}}}\n}}\n")
    try:
        yield
    finally:
        run("nft", "delete", "table", "inet", "growth")
