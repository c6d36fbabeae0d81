"""Turns output into a list of facts, such as lines, fields and flags, which two builds can be compared by."""

import json
import re
from collections.abc import Iterator
from typing import Any

# Values that differ between two runs of one build.
VOLATILE = [
    (r"12D3Koo\w{45}|k51\w{59}|\b12\*\w{6}\b", "<peer>"),
    (r"(?<=mfs/<peer>/)\d+", "<id>"),
    (r"ipfs-cluster-rs/[\w.+-]+( \([\w-]+\))?", "<build>"),
    (r'(?<=ipfscluster_build_info\{version=")[\d.]+', "<version>"),
    (r"(?!0001)\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z| UTC|[+-]\d\d:?\d\d)?", "<time>"),
    (r"\d{8}-\d{6}[\w.-]*", "<run>"),
    (r'(?<=\.line = ")[0-9a-f]{8}', "<line>"),
    (r"(?<=link-sub-)[0-9a-f]{6}", "<id>"),
    (r"(?<=\t)[\w/]+\.rs:\d+", "<source>"),
    (r"\b(?=\d*[a-f])[0-9a-f]{12,}\b|\b1\d{9,18}\b|\b\d{16}\b", "<id>"),
    (r"\b(\d+ ?(s|ms|seconds?|minutes?) (ago|from now)|now)\b", "<when>"),
]
# Headers whose values vary, and those that only say how a body is framed.
VOLATILE_HEADERS = {"date", "last-modified", "server"}
FRAMING_HEADERS = {"content-length", "transfer-encoding", "connection"}
# The parts of an OpenAPI document that are prose.
PROSE = {"description", "summary", "title", "example", "examples"}


def stable(fact: str) -> str:
    for pattern, placeholder in VOLATILE:
        fact = re.sub(pattern, placeholder, fact)
    return fact.rstrip()


def fields(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        yield f"{path} is an object"
        for key in sorted(value):
            yield from fields(value[key], f"{path}.{key}")
    elif isinstance(value, list):
        yield f"{path} is a list"
        for item in value:
            yield from fields(item, f"{path}[]")
    else:
        yield f"{path} = {json.dumps(value)}"


def of_text(text: str) -> list[str]:
    """Returns the fields of a sequence of JSON documents, or the lines of any other text."""
    documents, rest = [], text.strip()
    while rest.startswith(("{", "[")):
        try:
            document, end = json.JSONDecoder().raw_decode(rest)
        except json.JSONDecodeError:
            break
        documents.append(document)
        rest = rest[end:].lstrip()
    if rest:
        return [line for line in text.splitlines() if line.strip()]
    return [fact for document in documents for fact in fields(document)]


def of_response(text: str) -> list[str]:
    """Takes the output of `curl --include`."""
    head, _, body = text.partition("\r\n\r\n")
    status, *lines = head.split("\r\n")
    # curl prints the trailers of a stream after its body.
    if trailers := re.search(r"(X-Stream-Error:[^\n]*\r\n)\Z", body):
        lines.append(trailers[1].strip().replace("X-Stream-Error:", "trailer X-Stream-Error: "))
        body = body[: trailers.start()]
    headers = []
    for name, _, value in (line.partition(": ") for line in lines):
        if name.lower() not in FRAMING_HEADERS:
            headers.append(f"header {name.lower()}: {'' if name.lower() in VOLATILE_HEADERS else value}")
    return [status, *sorted(headers), *of_text(body)]


def of_metrics(text: str) -> list[str]:
    """Returns the types of Prometheus metrics, and their series without values."""
    lines = (line for line in text.splitlines() if not line.startswith("# HELP"))
    return sorted(line if line.startswith("#") else line.rpartition(" ")[0] for line in lines)


def of_openapi(text: str) -> list[str]:
    """Returns the routes, parameters, responses and schemas of an OpenAPI document."""
    document = json.loads(text)

    def essence(value: Any, parent: str) -> Any:
        # It makes no difference to a client whether a simple schema is named or written in place.
        if isinstance(value, dict) and str(value.get("$ref")).startswith("#/components/schemas/"):
            schema = document["components"]["schemas"][value["$ref"].rpartition("/")[2]]
            value = schema if schema.get("type") == "string" else value
        if isinstance(value, list) and parent == "parameters":
            return {item.get("name") or item["$ref"]: essence(item, "") for item in value}
        if isinstance(value, list):
            return [essence(item, "") for item in value]
        if isinstance(value, dict):
            return {key: essence(item, key) for key, item in value.items() if parent == "properties" or key not in PROSE}
        return value

    return sorted(fields(essence({part: document[part] for part in ("paths", "components")}, "")))


def of_help(text: str) -> tuple[list[str], list[str]]:
    """Returns the commands of a help page, and as facts their names, the flags, their defaults and their variables."""
    commands: list[str] = []
    facts: list[str] = []
    section = ""
    # The description of a flag continues on a line with a deep indentation, or with none.
    for line in re.sub(r"\n( {10,}|(?=[a-z]))", " ", text).splitlines():
        if re.fullmatch(r"[A-Z ]+:", line) and not line.startswith(" "):
            section = line
            continue
        term, _, description = line.strip().partition("  ")
        names = [name.split()[0] for name in term.split(", ") if name]
        if section == "COMMANDS:" and description:
            commands.append(names[0])
            facts += [f"command {name}" for name in names]
        elif section.endswith("OPTIONS:") and term.startswith("-"):
            details = re.findall(r"\(default: .*?\)|\$[A-Z_]+", description)
            has_value = " " in term.split(", ")[0]
            facts += [f"flag {name}{' VALUE' if has_value else ''}" for name in names]
            facts += [f"flag {names[0]} {detail}" for detail in details]
    return commands, facts
