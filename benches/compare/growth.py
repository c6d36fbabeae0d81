"""Measures the costs that grow with a cluster's history, members, followers and pins, each at several sizes.

The peers have embedded nodes, and run in a network namespace without a route out. It needs Linux, root, curl, iproute2
and nftables. Each figure is one run. Traffic is what `GET /health/bandwidth` reports, so it excludes IPFS.
"""

import argparse
import math
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.dont_write_bytecode = True

import history_rows
import restart_rows
import traffic_rows
from daemons import Lab, run
from members import Plan, Results

# Rows that count only bytes keep their data here, because it makes their many writes fast.
MEMORY_DIRECTORY = "/dev/shm"

# The figures of one build, by row, size and name.
Table = dict[tuple[str, int, str], float]


@dataclass(frozen=True)
class Experiment:
    """Measures the rows that share one cluster."""

    rows: tuple[str, ...]
    measure: Callable[[Lab, Plan], Results]
    unit: str
    sizes: tuple[int, ...]
    small_sizes: tuple[int, ...]
    # Whether the cluster of one size grows into that of the next.
    is_incremental: bool = False
    is_timed: bool = False


EXPERIMENTS = [
    Experiment(("returning_member", "new_member"), history_rows.long_history, "changes",
               (20_000, 200_000, 1_000_000), (2000, 10_000), is_incremental=True),
    Experiment(("slow_join",), history_rows.slow_join, "pins", (100_000, 1_000_000), (10_000, 20_000),
               is_timed=True),
    Experiment(("repair",), traffic_rows.repair, "peers", (5, 20, 50), (3, 5)),
    Experiment(("spread_writes",), traffic_rows.spread_writes, "peers", (5, 20), (3, 5)),
    Experiment(("followers",), traffic_rows.followers, "followers", (10, 60, 200), (3, 10), is_incremental=True),
    Experiment(("restart",), restart_rows.restart, "pins", (30_000, 1_000_000), (1000, 5000), is_timed=True),
]


def format_figure(value: float | None) -> str:
    if value is None:
        return "failed"
    if math.isinf(value):
        return "never"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def measure(experiment: Experiment, plan: Plan, service: Path) -> tuple[Table, bool]:
    """Returns the figures, and whether all of them were measured. Each is also logged, since a row takes minutes."""
    table: Table = {}
    is_complete = True
    plans = [plan] if experiment.is_incremental else [Plan(plan.rows, [size], plan.is_small) for size in plan.sizes]

    for one in plans:
        began = time.monotonic()
        parent = None if experiment.is_timed else MEMORY_DIRECTORY
        with tempfile.TemporaryDirectory(dir=parent) as directory, Lab(Path(directory), service, Path()) as lab:
            try:
                for row, size, figures in experiment.measure(lab, one):
                    print(f"{service}: {row} at {size:,} took {time.monotonic() - began:.0f} s", file=sys.stderr)
                    began = time.monotonic()
                    for name, value in figures.items():
                        table[row, size, name] = value
                        print(f"  {name}: {format_figure(value)}", file=sys.stderr)
            except (RuntimeError, OSError) as error:
                is_complete = False
                logs = save_logs(lab)
                print(f"{service}: {', '.join(one.rows)} failed: {error}. The logs are in {logs}.", file=sys.stderr)
    return table, is_complete


def save_logs(lab: Lab) -> str:
    directory = tempfile.mkdtemp(prefix="growth-logs-")
    for log in lab.directory.glob("*.log"):
        Path(directory, log.name).write_bytes(log.read_bytes())
    return directory


def print_rows(experiment: Experiment, tables: list[Table]) -> None:
    keys = dict.fromkeys(key for table in tables for key in table)
    for row, size, name in sorted(keys, key=lambda key: (experiment.rows.index(key[0]), key[1])):
        cells = " | ".join(format_figure(table.get((row, size, name))) for table in tables)
        print(f"| `{row}` | {size:,} {experiment.unit} | {name} | {cells} |", flush=True)


def service_path(text: str) -> Path:
    path = Path(text).resolve()
    service = path / "ipfs-cluster-service" if path.is_dir() else path
    if not service.is_file():
        raise argparse.ArgumentTypeError(f"{service} does not exist")
    return service


def size_list(text: str) -> list[int]:
    return sorted({int(size) for size in text.split(",")})


def parse_arguments() -> argparse.Namespace:
    names = [row for experiment in EXPERIMENTS for row in experiment.rows]
    parser = argparse.ArgumentParser(prog="growth", description=__doc__)
    parser.add_argument("service", type=service_path, help="a release build of ipfs-cluster-service, or its directory")
    parser.add_argument("rows", nargs="*", metavar="row", help=f"one of {', '.join(names)}; all by default")
    parser.add_argument("--beside", type=service_path, action="append", default=[], metavar="SERVICE",
                        help="another build, such as the last release; can be repeated")
    parser.add_argument("--sizes", type=size_list, help="the sizes of the named rows, such as 5,20")
    parser.add_argument("--small", action="store_true", help="use small sizes and short intervals, for a quick check")
    args = parser.parse_intermixed_args()

    for name in set(args.rows) - set(names):
        parser.error(f"there is no row {name!r}")
    if args.sizes and not args.rows:
        parser.error("--sizes needs the name of a row, because the rows have different units")
    args.rows = args.rows or names
    return args


def main() -> int:
    args = parse_arguments()
    if not os.environ.get("COMPARE_IS_ISOLATED"):
        os.environ["COMPARE_IS_ISOLATED"] = "1"
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv])
    run("ip", "link", "set", "lo", "up")
    # Leaving a lab by an exception kills its peers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    services = [args.service, *args.beside]
    print(f"| row | size | measure | {' | '.join(os.path.relpath(service.parent) for service in services)} |")
    print("| --- | --- | --- |" + " ---: |" * len(services), flush=True)

    has_failed = False
    for experiment in EXPERIMENTS:
        rows = [row for row in experiment.rows if row in args.rows]
        if not rows:
            continue

        sizes = args.sizes or (experiment.small_sizes if args.small else experiment.sizes)
        results = [measure(experiment, Plan(rows, sizes, args.small), service) for service in services]
        print_rows(experiment, [table for table, _ in results])
        has_failed |= not all(is_complete for _, is_complete in results)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
