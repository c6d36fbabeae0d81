"""A link with a round-trip time of 50 ms to another network namespace. It needs TUN devices, but not netem."""

import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque

from daemons import Lab, run

NEAR_IP, FAR_IP = "10.0.0.1", "10.0.0.2"
ONE_WAY_SECONDS = 0.025
MTU = 1500
# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def open_tun(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


def relay(near: int, far: int) -> None:
    """Copies each packet to the other device after the delay."""
    queue: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        for source in select.select([near, far], [], [], timeout)[0]:
            due, target = time.monotonic() + ONE_WAY_SECONDS, far if source == near else near
            try:
                for _ in range(64):
                    queue.append((due, target, os.read(source, MTU)))
            except BlockingIOError:
                pass
        now = time.monotonic()
        while queue and queue[0][0] <= now:
            os.write(*queue.popleft()[1:])


def create(lab: Lab) -> list[str]:
    """Creates the link, and returns the command prefix that runs a program at its far end."""
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    lab.callback(holder.wait)
    lab.callback(holder.kill)
    assert holder.stdout and holder.stdout.readline()
    far_end = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
    devices = open_tun("near"), open_tun("far")
    run("ip", "link", "set", "far", "netns", str(holder.pid))
    run(*far_end, "ip", "link", "set", "lo", "up")
    for prefix, name, ip, device in zip(([], far_end), ("near", "far"), (NEAR_IP, FAR_IP), devices):
        lab.callback(os.close, device)
        run(*prefix, "ip", "address", "add", f"{ip}/24", "dev", name)
        run(*prefix, "ip", "link", "set", name, "up", "mtu", str(MTU), "txqueuelen", "10000")
    process = multiprocessing.get_context("fork").Process(target=relay, args=devices)
    process.start()
    lab.callback(process.join)
    lab.callback(process.kill)
    return far_end
