"""Reads the rustdoc JSON of the workspace, and finds the public paths of the released crates."""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = Any

# The version of rustdoc's JSON format that Rust 1.100 writes.
FORMAT_VERSION = 61
RELEASED_CRATES = ["cluster_compat", "cluster_repl", "ipfs_cluster"]


def tagged(value: Json) -> tuple[str, Json]:
    """Splits the JSON of a Rust enum into the name of its variant and its content."""
    if isinstance(value, str):
        return value, None
    return next(iter(value.items()))


@dataclass(frozen=True)
class Item:
    crate: "Crate"
    id: int

    @property
    def json(self) -> Json:
        return self.crate.index[str(self.id)]

    @property
    def name(self) -> str:
        return self.json["name"]

    @property
    def kind(self) -> str:
        return tagged(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return tagged(self.json["inner"])[1]

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]

    def children(self, ids: list[int | None]) -> list["Item"]:
        return [Item(self.crate, child) for child in ids if child is not None]


@dataclass(eq=False)
class Crate:
    name: str
    root: int
    index: Json = field(repr=False)
    paths: Json = field(repr=False)

    def definition(self, item_id: int) -> tuple[str, str]:
        """Returns the kind of an item and the path of its definition, which may be private."""
        summary = self.paths[str(item_id)]
        return summary["kind"], "::".join(summary["path"])


class Api:
    """The items of all workspace crates, and the public paths of those that are released."""

    def __init__(self, directory: Path, unreleased: list[str]) -> None:
        crates = [read_crate(file) for file in sorted(directory.glob("*.json"))]
        self.crates = {crate.name: crate for crate in crates}
        self.unreleased = unreleased

        # Ids are local to a crate, so other crates find an item by its definition.
        self.definitions = {
            crate.definition(int(key)): Item(crate, int(key))
            for crate in crates
            for key, summary in crate.paths.items()
            if summary["crate_id"] == 0 and key in crate.index
        }

        self.paths: dict[Item, list[str]] = {}
        # Re-exports of third-party items, as the public path and the path of the definition.
        self.third_party: list[tuple[str, str]] = []
        for name in RELEASED_CRATES:
            if name not in self.crates:
                sys.exit(f"{directory} has no {name}.json; run `cargo doc` as packaging/README.md says")
            self.visit(Item(self.crates[name], self.crates[name].root), name)

        for paths in self.paths.values():
            paths.sort(key=lambda path: (path.split("::")[0], path.count("::"), path))

    def is_ours(self, definition: str) -> bool:
        return definition.split("::")[0] in self.crates

    def resolve(self, crate: Crate, item_id: int) -> Item | None:
        """Returns the workspace item that `crate` refers to, if rustdoc has described it."""
        local = crate.index.get(str(item_id))
        if local and local["crate_id"] == 0:
            return Item(crate, item_id)
        if str(item_id) not in crate.paths:
            return None
        return self.definitions.get(crate.definition(item_id))

    def impls(self) -> Iterator[Item]:
        for crate in self.crates.values():
            for item in crate.index.values():
                if item["crate_id"] == 0 and "impl" in item["inner"]:
                    yield Item(crate, item["id"])

    def visit(self, item: Item, path: str) -> None:
        if path in self.unreleased or path in self.paths.get(item, []):
            return

        self.paths.setdefault(item, []).append(path)
        if item.kind == "module":
            self.visit_members(item, path)

    def visit_members(self, module: Item, path: str) -> None:
        for member in module.children(module.inner["items"]):
            if member.json["visibility"] != "public":
                continue
            if member.kind == "use":
                self.visit_reexport(member, path)
            else:
                self.visit(member, f"{path}::{member.name}")

    def visit_reexport(self, use: Item, module_path: str) -> None:
        path = f"{module_path}::{use.inner['name']}"
        target = self.resolve(use.crate, use.inner["id"])
        if target is None:
            definition = use.crate.definition(use.inner["id"])[1]
            if self.is_ours(definition) or use.inner["is_glob"]:
                sys.exit(f"cannot follow the re-export {path} to {definition}")
            self.third_party.append((path, definition))
        elif use.inner["is_glob"]:
            self.visit_members(target, module_path)
        else:
            self.visit(target, path)


def read_crate(file: Path) -> Crate:
    document = json.loads(file.read_text())
    if document["format_version"] != FORMAT_VERSION:
        sys.exit(
            f"{file} has format {document['format_version']}, not {FORMAT_VERSION}; "
            "use Rust 1.100 or adapt the generator"
        )
    return Crate(file.stem, document["root"], document["index"], document["paths"])
