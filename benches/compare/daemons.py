"""Starts the daemons of a benchmark, sends requests to them, and reads what they cost."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

# The results of a row by their names, which include the unit. Less is always better.
Figures = dict[str, float]
Row = Callable[["Lab"], Figures]

WAIT_SECONDS = 900


def run(*command: str | Path, env: dict[str, str] | None = None, text: str = "") -> str:
    done = subprocess.run(command, env=os.environ | (env or {}), input=text, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{command} failed: {done.stderr}")
    return done.stdout.strip()


def curl(*args: str | Path) -> str:
    # A Go peer that was built with Go 1.27 drops an upload that waits for "100 Continue".
    return run("curl", "-fsS", "--noproxy", "*", "-H", "Expect:", *args)


def send_all(requests: Sequence[str], n_parallel: int) -> None:
    """Sends requests, each given as lines of a curl configuration. Fails if one of them fails."""
    config = "next\n".join(f'fail\nnoproxy = "*"\noutput = /dev/null\n{request}\n' for request in requests)
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(n_parallel)] if n_parallel > 1 else []
    run("curl", "-sS", "--fail-early", *parallel, "-K", "-", text=config)


def wait_for(holds: Callable[[], object], pause: float = 0.02) -> None:
    """Waits until `holds` returns a true value. A failed command counts as false."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except RuntimeError:
            pass
        time.sleep(pause)
    raise TimeoutError(f"waited for {WAIT_SECONDS} s")


def edit_json(path: Path, changes: dict[str, Any]) -> None:
    """Sets values in a JSON file. The keys of `changes` are paths such as `a.b`."""
    document = json.loads(path.read_text())
    for key, value in changes.items():
        *parents, name = key.split(".")
        table = document
        for parent in parents:
            table = table.setdefault(parent, {})
        table[name] = value
    path.write_text(json.dumps(document))


def required_path(variable: str) -> Path:
    if not os.environ.get(variable):
        raise SystemExit(f"skipped: {variable} is not set")
    return Path(os.environ[variable]).resolve()


class Process:
    """A daemon with its data directory."""

    def __init__(self, lab: "Lab", directory: Path, command: Sequence[str | Path], env: dict[str, str]) -> None:
        self.directory = directory
        log = lab.enter_context(open(directory.with_suffix(".log"), "ab"))
        self.process = subprocess.Popen(command, env=os.environ | env, stdout=log, stderr=log)
        lab.callback(self.process.wait)
        lab.callback(self.process.kill)

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def resident_mib(self) -> float:
        pages = int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def counter(self, file: str, name: str) -> int:
        """Returns a number from /proc/PID/io or /proc/PID/status."""
        lines = Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

    def wait_until_idle(self) -> None:
        def is_idle() -> bool:
            before = self.cpu_seconds()
            time.sleep(2)
            return self.cpu_seconds() - before < 0.1

        wait_for(is_idle)

    def measure(self, name: str, work: Callable[[], object]) -> Figures:
        """Returns the duration of `work`, and the CPU time that this process used meanwhile."""
        # A peer that syncs Kubo's file system would otherwise also write the input files.
        os.sync()
        cpu, began = self.cpu_seconds(), time.monotonic()
        work()
        return {f"{name}: time, s": time.monotonic() - began, f"{name}: CPU, s": self.cpu_seconds() - cpu}


class Ipfs(Process):
    """Kubo, or the embedded node of `service`. Its RPC is on a Unix socket, which works across network namespaces."""

    def __init__(self, lab: "Lab", service: Path | None, ip: str = "127.0.0.1", prefix: Sequence[str] = ()) -> None:
        directory, port = lab.allocate()
        self.kubo, self.api_port, self.gateway = lab.kubo, port, f"http://127.0.0.1:{port + 1}"
        self.tcp, self.quic = f"/ip4/{ip}/tcp/{port + 2}", f"/ip4/{ip}/udp/{port + 2}/quic-v1"
        self.api, gateway = f"/unix{directory}/node-socket", f"/ip4/127.0.0.1/tcp/{port + 1}"
        if service:
            settings = {"BOOTSTRAP": "", "MDNS": "false", "STORAGEMAXBYTES": str(10**11),
                        "GATEWAYLISTENMULTIADDRESS": gateway,
                        "SWARMLISTENMULTIADDRESS": f"{self.tcp},{self.quic}"}
            env = {f"CLUSTER_EMBEDDED_{key}": value for key, value in settings.items()}
            command: list[str | Path] = [service, "-c", directory, "node"]
        else:
            env, command = {"IPFS_PATH": str(directory), "IPFS_TELEMETRY": "off"}, [lab.kubo, "daemon"]
            run(lab.kubo, "init", "--profile=test", env=env)
            edit_json(directory / "config", {
                "Addresses.API": [self.api, f"/ip4/127.0.0.1/tcp/{port}"], "Addresses.Gateway": gateway,
                "Addresses.Swarm": [self.tcp, self.quic], "Routing.Type": "none", "Provide.Enabled": False,
            })
        super().__init__(lab, directory, [*prefix, *command], env)
        wait_for(lambda: self.run("id"), pause=0.2)

    def run(self, *args: str | Path) -> str:
        return run(self.kubo, f"--api={self.api}", *args, env={"IPFS_PATH": str(self.directory)})


class Peer(Process):
    """A cluster peer of the side that is being measured. It runs once `start` has been called."""

    def __init__(self, lab: "Lab", ipfs: Ipfs | None, changes: dict[str, Any] | None = None,
                 consensus: str = "crdt") -> None:
        """Without `ipfs`, the peer has an embedded node."""
        assert lab.service
        self.lab, (self.directory, port) = lab, lab.allocate()
        self.service: list[str | Path] = [lab.service, "-c", self.directory]
        self.rest, self.proxy = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}/api/v0"
        self.pinsvc = f"http://127.0.0.1:{port + 2}"
        self.swarm_port = port + 3
        api_port = ipfs.api_port if ipfs else port + 4
        self.rpc = f"http://127.0.0.1:{api_port}/api/v0"
        run(*self.service, "init", "--consensus", consensus)
        rest, proxy, pinsvc, swarm, daemon = (
            f"/ip4/127.0.0.1/tcp/{number}" for number in (port, port + 1, port + 2, port + 3, api_port))
        if not ipfs:
            edit_json(self.directory / "service.json", {"ipfs_connector.embedded": {
                "api_listen_multiaddress": [daemon], "swarm_listen_multiaddress": [f"/ip4/127.0.0.1/tcp/{port + 5}"],
                "gateway_listen_multiaddress": [], "bootstrap": [], "mdns": False, "storage_max_bytes": 10**11,
            }})
        edit_json(self.directory / "service.json", {
            "cluster.secret": "ab" * 32, "cluster.listen_multiaddress": swarm, "cluster.mdns_interval": "0s",
            "api.restapi.http_listen_multiaddress": rest, "api.pinsvcapi.http_listen_multiaddress": pinsvc,
            "api.ipfsproxy.listen_multiaddress": proxy, "api.ipfsproxy.node_multiaddress": daemon,
            "ipfs_connector.ipfshttp.node_multiaddress": daemon, **lab.settings, **(changes or {}),
        })
        self.id: str = json.loads((self.directory / "identity.json").read_text())["id"]
        self.addr = f"{swarm}/p2p/{self.id}"

    def start(self, *args: str) -> "Peer":
        super().__init__(self.lab, self.directory, [*self.service, "daemon", *args], {})

        # A Go peer crashes if it is queried before it is ready.
        if self.lab.service == Path(os.environ.get("IPFS_CLUSTER_GO", "")).resolve():
            wait_for(lambda: "IPFS Cluster is READY" in self.directory.with_suffix(".log").read_text())

        wait_for(lambda: curl(f"{self.rest}/id"))
        return self

    def ctl(self, *args: str | Path) -> str:
        """Runs the ipfs-cluster-ctl that is beside the service."""
        assert self.lab.service
        host = f"/ip4/127.0.0.1/tcp/{self.rest.rsplit(':', 1)[1]}"
        return run(self.lab.service.with_name("ipfs-cluster-ctl"), "--host", host, *args)

    def ready(self, n_peers: int = 1) -> "Peer":
        """Waits until the peer can allocate pins to `n_peers` peers."""
        wait_for(lambda: len(json.loads(curl(f"{self.rest}/monitor/metrics/freespace"))) >= n_peers, pause=0.2)
        return self


class Lab(ExitStack):
    """One side's turn at one row. `service` is None if that side is Kubo. Leaving the lab kills its daemons."""

    def __init__(self, directory: Path, service: Path | None, kubo: Path) -> None:
        super().__init__()
        self.directory, self.service, self.kubo, self.n_daemons = directory, service, kubo, 0
        # Changes to the configuration of every peer.
        self.settings: dict[str, Any] = {}

    def allocate(self) -> tuple[Path, int]:
        """Returns a new directory and the first of ten unused ports."""
        self.n_daemons += 1
        directory = self.directory / f"daemon{self.n_daemons}"
        directory.mkdir()
        return directory, 20000 + 10 * self.n_daemons

    def random_file(self, n_mib: int) -> Path:
        path = self.directory / "file"
        with path.open("wb") as file:
            for _ in range(n_mib):
                file.write(os.urandom(2**20))
        return path

    def random_directory(self, n_files: int) -> Path:
        """Returns a directory with `n_files` different files of 4 KiB."""
        path = self.directory / "files"
        path.mkdir()
        for number in range(n_files):
            (path / f"{number}.bin").write_bytes(os.urandom(4096))
        return path
