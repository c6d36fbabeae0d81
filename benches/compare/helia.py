"""Runs the Helia node of tests/helia in Node.js."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from daemons import Lab, required_path

SCRIPTS = Path(__file__).resolve().parents[2] / "tests" / "helia"


class Helia:
    def __init__(self, lab: Lab) -> None:
        directory, _ = lab.allocate()
        shutil.copytree(SCRIPTS, directory, dirs_exist_ok=True)
        (directory / "node_modules").symlink_to(required_path("HELIA") / "node_modules")
        self.process = subprocess.Popen(["node", "driver.mjs"], cwd=directory, text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        lab.callback(self.process.wait)
        lab.callback(self.process.kill)
        self.call("address")

    def call(self, *command: str | int) -> Any:
        """Runs a command of tests/helia/commands.mjs, and returns its result."""
        assert self.process.stdin and self.process.stdout
        print(json.dumps(command), file=self.process.stdin, flush=True)
        response = json.loads(self.process.stdout.readline())
        if "error" in response:
            raise RuntimeError(f"{command} failed: {response['error']}")
        return response["result"]
