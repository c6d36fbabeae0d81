"""Runs the steps against one directory of programs, and prints their facts as JSON. replay.py starts it in new namespaces."""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import facts

HERE = Path(__file__).resolve().parent
TIMEOUT_SECONDS = 90
PREAMBLE = """
set -o pipefail
ctl() { ipfs-cluster-ctl "$@"; }
service() { ipfs-cluster-service "$@"; }
http() { curl --silent --show-error --include --fail-with-body --header Expect: --request "$1" "http://127.0.0.1$2" "${@:3}"; }
"""


def shell(command: str) -> tuple[int, str, str]:
    """Returns the exit code, standard output and standard error. A command that hangs gets the exit code 124."""
    arguments = ["timeout", str(TIMEOUT_SECONDS), "bash", "-c", PREAMBLE + command]
    done = subprocess.run(arguments, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    out, err = (data.decode(errors="replace").replace(os.getcwd(), "<home>") for data in (done.stdout, done.stderr))
    return done.returncode, out, err


def help_pages(command: str) -> Iterator[str]:
    commands, found = facts.of_help(shell(f"{command} --help")[1])
    yield from (f"{command}: {fact}" for fact in found)
    for name in commands:
        # The help of a command that has no page of its own is that of its parent.
        if name != "help" and name not in command.split():
            yield from help_pages(f"{command} {name}")


def is_refused(directory: str, key: str) -> bool:
    """Whether the configuration is refused if the key has a value that no key accepts."""
    config = Path(directory) / "service.json"
    original = config.read_text()
    *sections, name = key.split(".")
    document = section = json.loads(original)
    for part in sections:
        section = section.setdefault(part, {})
    section[name] = [[0.5]]
    config.write_text(json.dumps(document))
    code = shell(f"service -c {directory} state export")[0]
    config.write_text(original)
    return code != 0


def known_keys(directory: str, pattern: str) -> list[str]:
    """A key is known if a wrong value is refused for it, and is ignored for a misspelling of it."""
    keys = [key for key in (HERE / "optional-keys.txt").read_text().split() if re.match(pattern, key)]
    unknown = [key for key in keys if not is_refused(directory, key) or is_refused(directory, f"{key}_x")]
    return [f"exit code {1 if unknown else 0}", *(f"{'unknown' if key in unknown else 'known'} key {key}" for key in keys)]


def wait(command: str) -> str:
    """Repeats a command until it succeeds, and returns its output."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (result := shell(command))[0] != 0:
        if time.monotonic() > deadline:
            logs = "".join(f"\n{log}:\n{log.read_text()[-1000:]}" for log in Path().glob("*.log"))
            sys.exit(f"this step did not succeed within {TIMEOUT_SECONDS} s: {command}\n{result[1]}{result[2]}{logs}")
        time.sleep(0.2)
    return result[1]


def run(command: str, modes: list[str]) -> list[str]:
    if "help" in modes:
        return sorted(help_pages(command))
    if "keys" in modes:
        return known_keys(*command.split())
    code, out, err = shell(command)
    if code == 0 and "metrics" in modes:
        found = facts.of_metrics(out)
    elif code == 0 and "openapi" in modes:
        found = facts.of_openapi(out)
    else:
        found = facts.of_response(out) if command.startswith("http ") else facts.of_text(out)
    found = [facts.stable(fact) for fact in found + [f"stderr: {line}" for line in facts.of_text(err)]]
    if "measured" in modes:
        found = [re.sub(r" +", " ", re.sub(r"(?<![\w.])\d+(\.\d+)?(e-?\d+)?( ?[kKMGT]?i?B| ?[mµ]?s)?\b|<id>", "<number>", fact)) for fact in found]
    return [f"exit code {code}", *(sorted(set(found)) if "unordered" in modes else found)]


def main() -> None:
    programs, steps, consensus = sys.argv[1:]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    recorded = []
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        os.chdir(home)
        path = f"{programs}:{os.environ['PATH']}"
        os.environ.clear()
        os.environ.update(PATH=path, HOME=home, TZ="UTC", CONSENSUS=consensus)
        for line in (HERE / steps).read_text().splitlines():
            if not line or line.startswith("#"):
                continue
            prefix, _, command = line.partition("$ ")
            modes = prefix.split()
            if "wait" in modes:
                wait(command)
            elif "let" in modes:
                name, _, command = command.partition("=")
                os.environ[name] = wait(command).strip()
            else:
                recorded.append({"step": command, "fails": "fails" in modes, "facts": run(command, modes)})
    json.dump(recorded, sys.stdout)


if __name__ == "__main__":
    main()
