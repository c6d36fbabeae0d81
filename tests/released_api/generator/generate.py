#!/usr/bin/env python3
"""Prints Rust code that compiles only while the public API keeps the signatures of a release.

Run it once for each release, as packaging/README.md describes. What the code
cannot check is listed at its end, and on standard error. Methods in an `impl dyn Trait` block are
neither checked nor listed, because rustdoc leaves them out.
"""

import argparse
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

from api import Api, Item, Json
from checks import ItemCheck, indented
from syntax import third_party_path

HEADER = """\
//! Uses every public item of the release {release} with its signature.
//!
//! `generator/generate.py` wrote this file. Do not edit it.

use crate::{{Complete, Minimal, any, require_send}};
"""
IMPORTABLE = re.compile(r"‹(.*?)›")
# The generated code gives these names another meaning.
RESERVED_NAMES = {"This", "Complete", "Minimal"}
LAST_RELEASE = Path(__file__).parent.parent / "signatures.rs"
BLOCK = re.compile(r"^fn (\w+)\(\) \{\n(.*?)^\}", re.MULTILINE | re.DOTALL)


def mentioned_ids(node: Json) -> Iterator[int]:
    """Yields the ids of the types and traits in a part of a signature, outermost first."""
    if isinstance(node, dict):
        if "id" in node:
            yield node["id"]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from mentioned_ids(child)


def impls_by_item(api: Api) -> dict[Item, list[Item]]:
    """Assigns each `impl` to the first released item in it, unless programs cannot use it."""
    impls = defaultdict(list)
    for impl in api.impls():
        if impl.inner["blanket_impl"]:
            continue

        ids = mentioned_ids([impl.inner["for"], impl.inner["trait"]])
        ours = [item for one in ids if (item := api.resolve(impl.crate, one))]
        ours = [item for item in ours if item.kind != "type_alias" or item in api.paths]
        if ours and all(item in api.paths for item in ours):
            impls[ours[0]].append(impl)

    for group in impls.values():
        group.sort(key=source_position)
    return impls


def source_position(item: Item) -> tuple[str, list[int]]:
    span = item.json["span"]
    return (span["filename"], span["begin"]) if span else ("", [])


def block(title: str, statements: list[str]) -> str:
    """Wraps statements in a function that nothing calls, so that no machine code is generated."""
    name = title.replace("::", "__")
    return "\n".join([f"fn {name}() {{", *indented(statements), "}\n"])


def write_checks(api: Api) -> tuple[str, list[str]]:
    """Returns the checks of all released items, and what they leave unchecked."""
    impls = impls_by_item(api)
    blocks: dict[str, list[str]] = defaultdict(list)
    gaps = []
    for item, paths in sorted(api.paths.items(), key=lambda entry: entry[1]):
        check = ItemCheck(api, item, impls[item])
        gaps += check.gaps

        # A type or a trait has its own block. Other items share that of their module.
        has_block = item.kind in ("struct", "enum", "type_alias", "trait", "module")
        blocks[paths[0] if has_block else paths[0].rpartition("::")[0]] += check.statements

    for path, definition in sorted(api.third_party):
        module = path.rpartition("::")[0]
        blocks[module].append(f"same!({path}, {third_party_path(definition)});")

    code = "\n".join(block(title, statements) for title, statements in sorted(blocks.items()))
    return code, sorted(set(gaps))


def shorten_paths(code: str) -> str:
    """Imports the most frequent path of each name, and writes all other paths in full."""
    counts = Counter(IMPORTABLE.findall(code))
    imports: dict[str, str] = {}
    for path in sorted(counts, key=lambda path: (-counts[path], path)):
        name = path.rpartition("::")[2]
        if counts[path] > 1 and name not in RESERVED_NAMES:
            imports.setdefault(name, path)

    names = {path: name for name, path in imports.items()}
    modules = defaultdict(list)
    for path, name in sorted(names.items()):
        modules[path.rpartition("::")[0]].append(name)

    uses = "".join(f"use {module}::{{{', '.join(used)}}};\n" for module, used in modules.items())
    return uses + "\n" + IMPORTABLE.sub(lambda match: names.get(match[1], match[1]), code)


def additions(api: Api, last_release: str) -> Iterator[str]:
    """Yields the public paths that the checks of the last release do not name."""
    blocks = {title: set(re.findall(r"\w+", code)) for title, code in BLOCK.findall(last_release)}
    # A gap is listed only at the end of the file.
    gaps = last_release.rpartition("// What this file cannot check")[2]
    impls = impls_by_item(api)

    for item, paths in sorted(api.paths.items(), key=lambda entry: entry[1]):
        titles = [path.replace("::", "__") for path in paths]
        own = [blocks[title] for title in titles if title in blocks]
        if own:
            known = set().union(*own)
            new = [name for name in member_names(item, impls[item]) if name not in known]
            yield from (f"{paths[0]}::{name}" for name in new if f"::{name}:" not in gaps)
        elif not any(item.name in blocks.get(title.rpartition("__")[0], ()) for title in titles):
            yield paths[0]


def member_names(item: Item, impls: list[Item]) -> list[str]:
    """Returns the public methods, constants, variants and named fields of a type or a trait."""
    if item.kind == "trait":
        return [member.name for member in item.children(item.inner["items"])]

    members = item.children(item.inner["variants"]) if item.kind == "enum" else []
    if item.kind == "struct" and isinstance(item.inner["kind"], dict) and "plain" in item.inner["kind"]:
        members = item.children(item.inner["kind"]["plain"]["fields"])
    for impl in impls:
        if impl.inner["trait"] is None:
            members += impl.children(impl.inner["items"])
    return [member.name for member in members]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="the commit of the release")
    parser.add_argument("directory", type=Path, help="the rustdoc JSON of all workspace crates")
    parser.add_argument(
        "--unreleased",
        action="append",
        default=[],
        metavar="PATH",
        help="a public module or item to leave out, because it was added after the release",
    )
    parser.add_argument("--additions", action="store_true", help="only list what the last release lacks")
    arguments = parser.parse_args()

    api = Api(arguments.directory, arguments.unreleased)
    if arguments.additions:
        print("\n".join(additions(api, LAST_RELEASE.read_text())))
        return

    code, gaps = write_checks(api)
    print(HEADER.format(release=arguments.release) + shorten_paths(code))

    print("// What this file cannot check:\n//")
    for gap in gaps:
        print(f"// {gap}")
        print(gap, file=sys.stderr)


if __name__ == "__main__":
    main()
