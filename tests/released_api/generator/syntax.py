"""Writes rustdoc's types, bounds and generics as Rust code that uses only public paths."""

import re
from dataclasses import dataclass, field, replace

from api import Api, Crate, Item, Json, tagged

# Rustdoc knows a third-party item only by the path of its definition, which is often private.
# These substitutions, applied in order, give a path that the root package's tests can use.
PUBLIC_PATHS = [
    (r"^(core|alloc)::", "std::"),
    (r"^std::(collections|error|ffi|future|io|iter|net|ops|str|task)::.*::", r"std::\1::"),
    (r"^cid::cid::Cid$", "cid::CidGeneric"),
    (r"^(bytes|cid|http|hyper|indicatif|multibase|multihash|parking_lot)::.*::", r"\1::"),
    (r"^futures_core::", "futures::"),
    (r"^futures_io::if_std::", "futures::io::"),
    (r"^http::Authority$", "http::uri::Authority"),
    (r"^http_body::(frame::)?", "hyper::body::"),
    (r"^http_body_util::combinators::.*::", "http_body_util::combinators::"),
    (r"^libp2p_identity::.*::", "libp2p::identity::"),
    (r"^multiaddr::", "libp2p::multiaddr::"),
    (r"^openraft::entry::traits::", "openraft::entry::"),
    (r"^openraft::(log_id|membership|node|vote)::(.*::)?", "openraft::"),
    (r"^rustls::crypto::signer::", "tokio_rustls::rustls::sign::"),
    (r"^rustls::error::", "tokio_rustls::rustls::"),
    (r"^serde_core::", "serde::"),
    (r"^serde_json::.*::", "serde_json::"),
    (r"^tokio::(io|net|runtime|time|sync::mpsc)::.*::", r"tokio::\1::"),
    (r"^tokio::sync::notify::", "tokio::sync::"),
    (r"^tokio_util::(sync|task)::.*::", r"tokio_util::\1::"),
    (r"^url::", "reqwest::"),
]


class Unnameable(Exception):
    """Raised for a type or trait of the workspace that has no released path."""


def importable(path: str) -> str:
    """Marks a path that the output may import, and then shorten to its last segment."""
    return f"‹{path}›"


def third_party_path(definition: str) -> str:
    for pattern, replacement in PUBLIC_PATHS:
        definition = re.sub(pattern, replacement, definition)
    return importable(definition)


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass(frozen=True)
class Syntax:
    """The scope in which types are written."""

    api: Api
    crate: Crate
    # The item that the surrounding code has imported as `This`.
    this: Item | None = None
    # Replacements for `Self`, for other generic parameters and for lifetimes.
    substitutions: dict[str, str] = field(default_factory=dict)
    # The name to give to elided lifetimes.
    elided: str | None = None
    # If this is a list, types without a released path are added to it and written as `_`.
    inferred: list[str] | None = None

    def substituting(self, substitutions: dict[str, str]) -> "Syntax":
        return replace(self, substitutions=self.substitutions | substitutions)

    def type(self, node: Json) -> str:
        try:
            return self.exact_type(node)
        except Unnameable as unnameable:
            if self.inferred is None:
                raise
            self.inferred.append(str(unnameable))
            return "_"

    def exact_type(self, node: Json) -> str:
        match tagged(node):
            case "resolved_path", path:
                return self.path(path)
            case "generic", name:
                return self.substitutions.get(name, name)
            case "primitive", name:
                return "!" if name == "never" else name
            case "tuple", [only]:
                return f"({self.type(only)},)"
            case "tuple", elements:
                return f"({', '.join(map(self.type, elements))})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", reference:
                return self.reference(reference)
            case "dyn_trait", dyn:
                bounds = [self.trait(bound) for bound in dyn["traits"]]
                if dyn["lifetime"]:
                    bounds.append(self.lifetime(dyn["lifetime"]))
                return f"dyn {' + '.join(bounds)}"
            case "impl_trait", bounds:
                return f"impl {' + '.join(self.bounds(bounds))}"
            case "function_pointer", pointer:
                inputs = [input_type for _, input_type in pointer["sig"]["inputs"]]
                signature = self.call_signature(inputs, pointer["sig"]["output"])
                return f"{binder(pointer)}fn{signature}"
            case "qualified_path", path:
                base = self.type(path["self_type"])
                if path["trait"] and path["trait"]["path"]:
                    base = f"<{base} as {self.path(path['trait'])}>"
                return f"{base}::{path['name']}"
        raise NotImplementedError(f"the generator cannot write the type {node}")

    def lifetime(self, name: str | None) -> str:
        if name in (None, "'_"):
            return self.elided or "'_"
        return self.substitutions.get(name, name)

    def reference(self, reference: Json) -> str:
        lifetime = self.lifetime(reference["lifetime"])
        prefix = "&" if lifetime == "'_" else f"&{lifetime} "
        if reference["is_mutable"]:
            prefix += "mut "

        target = self.type(reference["type"])
        if target.startswith(("dyn ", "impl ")) and " + " in target:
            target = f"({target})"
        return prefix + target

    def path(self, path: Json, constraints: tuple[str, ...] = ()) -> str:
        if str(path["id"]) not in self.crate.paths:
            # Rustdoc knows nothing but the name of a private trait.
            raise Unnameable(f"{self.crate.name}::{path['path']}")

        item = self.api.resolve(self.crate, path["id"])
        if item and item.kind == "type_alias" and item not in self.api.paths:
            return self.expand_alias(item, path["args"])

        name = self.name(path["id"])
        if path["args"] and "parenthesized" in path["args"]:
            call = path["args"]["parenthesized"]
            return name + self.call_signature(call["inputs"], call["output"])
        return name + angled([*self.arguments(path["args"]), *constraints])

    def name(self, item_id: int) -> str:
        item = self.api.resolve(self.crate, item_id)
        if item and item == self.this:
            return "This"
        if item in self.api.paths:
            return importable(self.api.paths[item][0])

        definition = self.crate.definition(item_id)[1]
        if self.api.is_ours(definition):
            raise Unnameable(definition)
        return third_party_path(definition)

    def expand_alias(self, alias: Item, args: Json) -> str:
        scope = replace(self, crate=alias.crate, substitutions={})
        arguments = self.arguments(args)
        for i, parameter in enumerate(alias.inner["generics"]["params"]):
            if i < len(arguments):
                argument = arguments[i]
            else:
                argument = scope.type(parameter["kind"]["type"]["default"])
            scope = scope.substituting({parameter["name"]: argument})
        return scope.type(alias.inner["type"])

    def arguments(self, args: Json) -> list[str]:
        if not args:
            return []

        written = []
        for argument in args["angle_bracketed"]["args"]:
            match tagged(argument):
                case "lifetime", name:
                    written.append(self.lifetime(name))
                case "type", node:
                    written.append(self.type(node))
                case "const", constant:
                    written.append(constant["value"] or constant["expr"])

        for constraint in args["angle_bracketed"]["constraints"]:
            match tagged(constraint["binding"]):
                case "equality", term:
                    written.append(f"{constraint['name']} = {self.type(term['type'])}")
                case "constraint", bounds:
                    written.append(f"{constraint['name']}: {' + '.join(self.bounds(bounds))}")
        return written

    def call_signature(self, inputs: list[Json], output: Json) -> str:
        """Writes the `(A, B) -> C` of a closure or function pointer, which has its own elision."""
        scope = replace(self, elided=None)
        return f"({', '.join(map(scope.type, inputs))}){scope.result(output)}"

    def result(self, output: Json) -> str:
        return f" -> {self.type(output)}" if output else ""

    def trait(self, bound: Json) -> str:
        return binder(bound) + self.path(bound["trait"])

    def bounds(self, bounds: list[Json]) -> list[str]:
        written = []
        for bound in bounds:
            match tagged(bound):
                case "trait_bound", trait:
                    prefix = "?" if trait["modifier"] == "maybe" else ""
                    written.append(prefix + self.trait(trait))
                case "outlives", name:
                    written.append(self.lifetime(name))
                case "use", captures:
                    names = [tagged(capture)[1] for capture in captures]
                    names = [self.lifetime(name) if name[0] == "'" else name for name in names]
                    written.append(f"use<{', '.join(names)}>")
        return written

    def parameters(self, generics: Json) -> list[str]:
        """Declares generic parameters with their bounds, and without their defaults."""
        written = []
        for parameter in named_parameters(generics):
            match tagged(parameter["kind"]):
                case "lifetime", lifetime:
                    bounds = lifetime["outlives"]
                case "type", declaration:
                    bounds = self.bounds(declaration["bounds"])
                case _, constant:
                    written.append(f"const {parameter['name']}: {self.type(constant['type'])}")
                    continue
            written.append(parameter["name"] + (f": {' + '.join(bounds)}" if bounds else ""))
        return written

    def predicates(self, generics: Json) -> list[str]:
        written = []
        for predicate in generics["where_predicates"]:
            match tagged(predicate):
                case "bound_predicate", bound:
                    subject = binder(bound) + self.type(bound["type"])
                    written.append(f"{subject}: {' + '.join(self.bounds(bound['bounds']))}")
                case "lifetime_predicate", bound:
                    written.append(f"{bound['lifetime']}: {' + '.join(bound['outlives'])}")
        return written


def named_parameters(generics: Json) -> list[Json]:
    """Returns the generic parameters, except those that stand for an `impl Trait` argument."""
    parameters = generics["params"]
    return [one for one in parameters if not tagged(one["kind"])[1].get("is_synthetic")]


def parameter_names(generics: Json) -> list[str]:
    return [parameter["name"] for parameter in named_parameters(generics)]


def binder(node: Json) -> str:
    names = [parameter["name"] for parameter in node["generic_params"]]
    return f"for{angled(names)} " if names else ""


def declare(name: str, parameters: list[str], signature: str, predicates: list[str]) -> str:
    """Writes the header of a function."""
    lifetimes_first = sorted(parameters, key=lambda parameter: not parameter.startswith("'"))
    return f"fn {name}{angled(lifetimes_first)}{signature}{where(predicates)}"


def where(predicates: list[str]) -> str:
    return f" where {', '.join(predicates)}" if predicates else ""
