#!/usr/bin/env python3
"""Prints pins for `state import`: pins.py NUMBER. Each CID contains its own content."""

import base64
import json
import sys

# CID version 1, the raw codec and the identity hash.
PREFIX = b"\x01\x55\x00"


def cid_of(content: bytes) -> str:
    encoded = base64.b32encode(PREFIX + bytes([len(content)]) + content)
    return "b" + encoded.decode().lower().rstrip("=")


def main() -> None:
    for number in range(int(sys.argv[1])):
        name = f"file {number}"
        pin = {
            "cid": cid_of(name.encode()),
            "name": name,
            "type": "pin",
            "mode": "recursive",
            "max_depth": -1,
            "replication_factor_min": -1,
            "replication_factor_max": -1,
        }
        print(json.dumps(pin))


if __name__ == "__main__":
    main()
