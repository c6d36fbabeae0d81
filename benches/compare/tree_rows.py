"""The rows that measure the history of a folder, long listings and the trash.

Kubo has no such commands, so its figures are 0. The aims are in the names of the measures.
"""

import functools
import http.client
import json
import queue
import resource
import socket
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress

from daemons import Figures, Lab, Peer, Row, curl, run
from folder_rows import PUT_MEASURES, make_tree, measure_puts, seconds_of, start_embedded_peers, wait_until_settled

N_FILES = 3_000
N_CHANGES = 10_000
N_FAR_FILES = 1_500
N_FAR_FILES_EACH = 5
ONE_WAY_SECONDS = 0.025
LIST_SIZES = (10_000, 100_000)
N_REMOVED_FILES = 12_000
# The peer's CPU time is counted in ticks of 10 ms, so short commands are repeated.
N_REPEATS = 3


def measures(*names: str) -> Callable[[Callable[[Lab], list[float]]], Row]:
    """Makes a row of a function that returns these figures."""

    def make_row(measure: Callable[[Lab], list[float]]) -> Row:
        @functools.wraps(measure)
        def row(lab: Lab) -> Figures:
            figures = measure(lab) if lab.service else [0.0] * len(names)
            return dict(zip(names, figures, strict=True))

        return row

    return make_row


def port_of(peer: Peer) -> int:
    return int(peer.rest.rsplit(":", 1)[1])


class Client:
    """Changes the folders of a new peer over one connection."""

    def __init__(self, lab: Lab) -> None:
        self.peer = Peer(lab, None).start().ready()
        self.connection = lab.enter_context(closing(http.client.HTTPConnection("127.0.0.1", port_of(self.peer))))

    def post(self, target: str, body: str, content_type: str) -> None:
        self.connection.request("POST", target, body.encode(), {"Content-Type": content_type})
        response = self.connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise RuntimeError(f"POST {target} failed with {response.status}: {text!r}")

    def put(self, folder: str, files: dict[str, str]) -> None:
        parts = [f'--b\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n{content}\r\n'
                 for name, content in files.items()]
        self.post(f"/names/{folder}/changes?to=/", "".join(parts) + "--b--\r\n", "multipart/form-data; boundary=b")

    def fill(self, folder: str, n_files: int) -> None:
        self.put(folder, {f"file-{number}": f"file {number}" for number in range(n_files)})

    def remove_all(self, folder: str, n_files: int) -> None:
        changes = [{"op": "remove", "path": f"file-{number}"} for number in range(n_files)]
        self.post(f"/names/{folder}/changes", json.dumps(changes), "application/json")

    def settle(self) -> None:
        # The peer may close an idle connection. The next request opens a new one.
        self.connection.close()
        wait_until_settled([self.peer])

    def stored_bytes(self) -> int:
        self.settle()
        self.peer.ctl("ipfs", "gc")
        return int(json.loads(curl("-X", "POST", f"{self.peer.rpc}/repo/stat"))["RepoSize"])

    def cpu_seconds_of(self, n_lines: int, *command: str) -> float:
        """Returns the CPU time of the peer and of ctl, for a command that prints so many lines."""

        def used() -> float:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            return self.peer.cpu_seconds() + children.ru_utime + children.ru_stime

        self.settle()
        before = used()
        for _ in range(N_REPEATS):
            assert len(self.peer.ctl(*command).splitlines()) == n_lines
        return (used() - before) / N_REPEATS


def copy_late(source: socket.socket, target: socket.socket) -> None:
    """Copies one direction of a connection, each chunk after the delay."""
    chunks: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while chunk := source.recv(1 << 16):
                chunks.put((time.monotonic() + ONE_WAY_SECONDS, chunk))
        chunks.put((0, b""))

    threading.Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        while True:
            due, chunk = chunks.get()
            if not chunk:
                break
            time.sleep(max(0.0, due - time.monotonic()))
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)


def start_relay(lab: Lab, port: int) -> int:
    """Returns a port that leads to another with a round-trip time of 50 ms, which also delays a new connection."""
    listener = lab.enter_context(socket.create_server(("127.0.0.1", 0)))

    def serve() -> None:
        with suppress(OSError):
            while True:
                near = lab.enter_context(listener.accept()[0])
                time.sleep(2 * ONE_WAY_SECONDS)
                far = lab.enter_context(socket.create_connection(("127.0.0.1", port)))
                for source, target in ((near, far), (far, near)):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=copy_late, args=(source, target), daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return int(listener.getsockname()[1])


@measures(*PUT_MEASURES)
def tree_put(lab: Lab) -> list[float]:
    return measure_puts(lab, start_embedded_peers(lab))


@measures("history of 10,000 changes among 3,000 files: MB besides their content (aim: 20)",
          "ls --at, the slowest of five versions: time, s (aim: 1)", "versions of a file: time, s (aim: 1)")
def tree_history(lab: Lab) -> list[float]:
    client = Client(lab)
    client.fill("history", N_FILES)
    before = client.stored_bytes()

    n_content_bytes = 0
    for number in range(N_CHANGES):
        content = f"change {number}"
        n_content_bytes += len(content)
        client.put("history", {f"file-{number % N_FILES}": content})
    n_history_bytes = client.stored_bytes() - before - n_content_bytes

    def list_version(version: int) -> None:
        assert len(client.peer.ctl("ls", "--at", str(version), "history").splitlines()) == N_FILES

    versions = [1 + quarter * (N_CHANGES - 100) // 4 for quarter in range(5)]
    slowest = max(seconds_of(functools.partial(list_version, version)) for version in versions)
    return [n_history_bytes / 1e6, slowest, seconds_of(lambda: client.peer.ctl("versions", "history/file-7"))]


@measures("ls -r of 1,500 files, 50 ms away: time, s (aim: 1)", "find among them: time, s (aim: 1)")
def tree_far_listing(lab: Lab) -> list[float]:
    assert lab.service
    peer = Peer(lab, None).start().ready()
    peer.ctl("put", "-r", make_tree(lab, "far", N_FAR_FILES, N_FAR_FILES_EACH), "far")
    wait_until_settled([peer])

    ctl = lab.service.with_name("ipfs-cluster-ctl")
    host = f"/ip4/127.0.0.1/tcp/{start_relay(lab, port_of(peer))}"

    def list_files(*command: str) -> None:
        assert run(ctl, "--host", host, *command).count("file-") == N_FAR_FILES

    return [seconds_of(lambda: list_files("ls", "-r", "far")),
            seconds_of(lambda: list_files("find", "--in", "far", "file-"))]


@measures("ls of 10,000 entries: CPU, s", "ls of 100,000 entries: CPU, s", "their ratio (aim: 12)")
def tree_long_listing(lab: Lab) -> list[float]:
    client = Client(lab)
    seconds = []
    for n_files in LIST_SIZES:
        client.fill(f"list-{n_files}", n_files)
        seconds.append(client.cpu_seconds_of(n_files, "ls", f"list-{n_files}"))
    return [*seconds, seconds[1] / seconds[0]]


@measures("trash of 10,000 files: CPU, s", "trash of 100,000 files: CPU, s", "their ratio (aim: 12)")
def tree_long_trash(lab: Lab) -> list[float]:
    seconds = []
    for n_files in LIST_SIZES:
        client = Client(lab)
        client.fill("removed", n_files)
        client.remove_all("removed", n_files)
        seconds.append(client.cpu_seconds_of(n_files, "trash", "ls"))
    return [*seconds, seconds[1] / seconds[0]]


@measures("trash with a removed folder of 12,000 files: CPU, s (aim: 0.1)")
def tree_removed_folder(lab: Lab) -> list[float]:
    client = Client(lab)
    client.fill("removed", N_REMOVED_FILES)
    client.peer.ctl("rm", "-r", "removed")
    return [client.cpu_seconds_of(1, "trash", "ls")]


ROWS: list[Row] = [tree_put, tree_history, tree_far_listing, tree_long_listing, tree_long_trash, tree_removed_folder]
