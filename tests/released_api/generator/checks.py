"""Writes the statements that check one released item. `../main.rs` has the macros that they use."""

import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from api import Api, Item, Json, tagged
from functions import NO_GENERICS, check_function, implement, uses_async_trait
from syntax import Syntax, Unnameable, angled, declare, importable, parameter_names, where

# Rustdoc does not say whether a future is `Send`. All must be, except those of these functions.
NOT_SEND = {
    "cluster_compat::testing::wait::eventually",
    "cluster_compat::testing::wait::eventually_within",
    "cluster_repl::Session::run",
    "cluster_repl::cli::ctl::run_archive",
    "cluster_repl::cli::ctl::run_command",
}

AUTO_TRAITS = {"Send", "Sync", "Unpin"}
# Derives add these traits, which stable Rust cannot name.
UNSTABLE_TRAITS = {"StructuralPartialEq", "TrivialClone"}


class ItemCheck:
    """The statements for an item with all its paths, and what they leave unchecked."""

    def __init__(self, api: Api, item: Item, impls: list[Item]) -> None:
        self.item = item
        self.path, *self.other_paths = api.paths[item]
        self.syntax = Syntax(api, item.crate, this=item)
        self.statements: list[str] = []
        self.gaps: list[str] = []

        match item.kind:
            case "module" | "macro" | "variant":
                self.statements += [f"use {path} as _;" for path in api.paths[item]]
            case "function":
                for path in api.paths[item]:
                    self.check_function(self.syntax, item, path, path)
            case "constant" | "static":
                for path in api.paths[item]:
                    self.check_constant(self.syntax, item, path, path)
            case "struct" | "enum" | "type_alias":
                self.check_type()
            case "trait":
                self.check_trait()
            case _:
                self.gaps.append(f"{self.path}: a {item.kind} is not checked")

        self.check_impls(impls)

    @contextmanager
    def reporting(self, subject: str) -> Iterator[None]:
        """Turns a check that cannot be written into a gap."""
        try:
            yield
        except Unnameable as unnameable:
            self.gaps.append(f"{subject}: not checked, because {unnameable} has no released path")

    def report_inferred(self, subject: str, definitions: list[str]) -> None:
        for definition in definitions:
            self.gaps.append(f"{subject}: any type passes for {definition}")

    def partial_type(self, syntax: Syntax, node: Json, subject: str) -> str:
        """Writes a type with `_` for each part that has no released path."""
        inferred: list[str] = []
        written = replace(syntax, inferred=inferred).type(node)
        self.report_inferred(subject, inferred)
        return written

    def check_function(
        self, syntax: Syntax, function: Item, subject: str, path: str, outer: Json = NO_GENERICS
    ) -> None:
        with self.reporting(subject):
            is_send = subject not in NOT_SEND
            statements, inferred = check_function(syntax, function, path, is_send, outer)
            self.statements += statements
            self.report_inferred(subject, inferred)

    def check_constant(self, syntax: Syntax, constant: Item, subject: str, path: str) -> None:
        written = self.partial_type(syntax, constant.inner["type"], subject)
        self.statements.append(f"constant!({path}: {written});")

    def check_type(self) -> None:
        self.statements.append(f"use {self.path} as This;")
        generics = self.item.inner["generics"]
        arguments = angled(parameter_names(generics))
        this = f"This{arguments}"
        syntax = self.syntax.substituting({"Self": this})

        statements = [f"same!({this}, {path}{arguments});" for path in self.other_paths]
        statements += self.default_statements(syntax, generics)
        if self.item.kind == "struct":
            statements += self.struct_statements(syntax, this)
        elif self.item.kind == "enum":
            statements += self.enum_statements(syntax, this)
        else:
            target = self.partial_type(syntax, self.item.inner["type"], self.path)
            statements.append(f"same!({this}, {target});")

        if not arguments:
            self.statements += statements
        elif statements:
            with self.reporting(self.path):
                # The argument brings the bounds that the type implies, such as `T: 'a`.
                header = generic_header(syntax, "shape", generics, f"(_: &{this})")
                self.statements += [f"{header} {{", *indented(statements), "}"]

    def default_statements(self, syntax: Syntax, generics: Json) -> list[str]:
        """Checks the defaults of the type parameters, which come after the other parameters."""
        required = []
        defaults = []
        for parameter in generics["params"]:
            if default := parameter["kind"].get("type", {}).get("default"):
                defaults.append(self.partial_type(syntax, default, self.path))
            else:
                required.append(parameter["name"])

        if not defaults:
            return []
        return [f"same!(This{angled(required)}, This{angled(required + defaults)});"]

    def struct_statements(self, syntax: Syntax, this: str) -> list[str]:
        shape, content = tagged(self.item.inner["kind"])
        if shape == "unit":
            return [f"let _: {this} = This;"] if self.item.is_exhaustive else []
        return self.field_statements(syntax, this, "This", content, self.item.is_exhaustive)

    def enum_statements(self, syntax: Syntax, this: str) -> list[str]:
        statements = []
        patterns = []
        for variant in self.item.children(self.item.inner["variants"]):
            path = f"This::{variant.name}"
            shape, content = tagged(variant.inner["kind"])
            if shape == "plain" and variant.is_exhaustive:
                patterns.append(path)
                continue

            patterns.append(f"{path} {{ .. }}")
            if content is not None:
                statements += self.field_statements(
                    syntax, this, path, content, variant.is_exhaustive
                )

        if not self.item.is_exhaustive:
            patterns.append("_")
        return [f"variants!({this}: {' | '.join(patterns)});", *statements]

    def field_statements(
        self, syntax: Syntax, this: str, path: str, content: Json, is_exhaustive: bool
    ) -> list[str]:
        """Checks the fields of a struct or a variant. A tuple's `content` is a list of ids."""
        is_tuple = isinstance(content, list)
        has_private = None in content if is_tuple else content["has_stripped_fields"]
        is_complete = is_exhaustive and not has_private

        subject = self.path + path.removeprefix("This")
        types = {
            field.name: self.partial_type(syntax, field.inner, f"{subject}.{field.name}")
            for field in self.item.children(content if is_tuple else content["fields"])
        }
        if is_tuple and is_complete:
            return [f"let _: fn({', '.join(types.values())}) -> {this} = {path};"]
        if not types and not is_complete:
            return []

        fields = ", ".join(f"{name}: {written}" for name, written in types.items())
        macro = "all_fields" if is_complete else "some_fields"
        return [f"{macro}!({this}, {path} {{ {fields} }});"]

    def check_trait(self) -> None:
        trait = self.item.inner
        if trait["generics"]["params"]:
            raise NotImplementedError(f"the generator cannot check the generic trait {self.path}")

        self.statements.append(f"use {self.path} as This;")
        for path in self.other_paths:
            self.statements.append(f"implements!([T: This] T: {path});")
            self.statements.append(f"implements!([T: {path}] T: This);")

        with self.reporting(f"the implementations of {self.path}"):
            supertraits = " + ".join(self.syntax.bounds(trait["bounds"]))
            if supertraits:
                self.statements.append(f"implements!([T: This] T: {supertraits});")
            if is_alias_of_supertraits(self.item):
                return

            if trait["is_dyn_compatible"]:
                self.statements.append("let _: &dyn This;")
            members = self.item.children(trait["items"])
            required = [member for member in members if is_required(member)]
            self.implement_trait("Minimal", supertraits, required, required)
            if required != members:
                self.implement_trait("Complete", supertraits, members, required)

    def implement_trait(
        self, implementor: str, supertraits: str, members: list[Item], required: list[Item]
    ) -> None:
        lines = []
        for member in members:
            if member in required:
                lines.append(self.trait_member(member))
                continue
            with self.reporting(f"{self.path}::{member.name}"):
                lines.append(self.trait_member(member))

        if any(map(uses_async_trait, members)):
            self.statements.append("#[async_trait::async_trait]")
        condition = where([f"Self: {supertraits}"] if supertraits else [])
        header = f"impl<T> This for {implementor}<T>{condition}"
        self.statements += [f"{header} {{", *indented(lines), "}"]

    def trait_member(self, member: Item) -> str:
        if member.kind == "function":
            return implement(self.syntax, member)
        if member.kind == "assoc_const":
            return f"const {member.name}: {self.syntax.type(member.inner['type'])} = any();"
        raise NotImplementedError(f"the generator cannot implement {self.path}::{member.name}")

    def check_impls(self, impls: list[Item]) -> None:
        # The traits of each implementor, together with its generics.
        traits: dict[tuple[str, str], list[str]] = defaultdict(list)
        for impl in impls:
            syntax = replace(self.syntax, crate=impl.crate)
            with self.reporting(f"an impl of {self.path}"):
                if impl.inner["trait"] is None:
                    self.check_inherent_impl(syntax, impl)
                elif is_checked_trait(impl):
                    generics, implementor, trait = trait_impl(syntax, impl)
                    traits[generics, implementor].append(trait)

        for (generics, implementor), names in sorted(traits.items()):
            bounds = " + ".join(sorted(names, key=lambda name: re.sub(r"\w+::", "", name)))
            self.statements.append(f"implements!({generics}{implementor}: {bounds});")

    def check_inherent_impl(self, syntax: Syntax, impl: Item) -> None:
        generics = impl.inner["generics"]
        this = replace(syntax, elided="'impl_").type(impl.inner["for"])
        if "'impl_" in this:
            lifetime = {"name": "'impl_", "kind": {"lifetime": {"outlives": []}}}
            generics = generics | {"params": [lifetime, *generics["params"]]}
        syntax = syntax.substituting({"Self": this})

        for member in impl.children(impl.inner["items"]):
            if member.json["visibility"] != "public":
                continue
            subject = f"{self.path}::{member.name}"
            path = f"This::{member.name}" if this == "This" else f"<{this}>::{member.name}"
            if member.kind == "function":
                self.check_function(syntax, member, subject, path, generics)
            else:
                self.check_constant(syntax, member, subject, path)


def generic_header(syntax: Syntax, name: str, generics: Json, signature: str) -> str:
    return declare(name, syntax.parameters(generics), signature, syntax.predicates(generics))


def indented(lines: list[str]) -> list[str]:
    return [f"    {line}" for line in lines]


def is_alias_of_supertraits(trait: Item) -> bool:
    """Returns whether a trait has no members and a blanket `impl`, which is checked instead."""
    impls = trait.children(trait.inner["implementations"])
    return not trait.inner["items"] and any("generic" in impl.inner["for"] for impl in impls)


def is_required(member: Item) -> bool:
    if member.kind == "function":
        return not member.inner["has_body"]
    return member.inner.get("value") is None


def is_checked_trait(impl: Item) -> bool:
    name = impl.inner["trait"]["path"].split("::")[-1]
    if impl.inner["is_negative"] or name in UNSTABLE_TRAITS:
        return False
    # A program cannot use `Drop` as a bound to any effect, so a type may lose it.
    return name in AUTO_TRAITS if impl.inner["is_synthetic"] else name != "Drop"


def trait_impl(syntax: Syntax, impl: Item) -> tuple[str, str, str]:
    """Returns the arguments of `implements!`: the generics, the implementor and the trait."""
    syntax = replace(syntax, elided="'any")
    implementor = syntax.type(impl.inner["for"])
    syntax = syntax.substituting({"Self": implementor})

    associated_types = tuple(
        f"{member.name} = {syntax.type(member.inner['type'])}"
        for member in impl.children(impl.inner["items"])
        if member.kind == "assoc_type"
    )
    trait = syntax.path(impl.inner["trait"], associated_types)
    parameters = syntax.parameters(impl.inner["generics"])
    predicates = syntax.predicates(impl.inner["generics"])
    if impl.inner["is_synthetic"] and syntax.this:
        # For an auto trait, rustdoc leaves out the bounds that the type itself declares.
        declared = syntax.this.inner["generics"]
        predicates += [one for one in syntax.parameters(declared) if ": " in one]
        predicates += syntax.predicates(declared)

    if parameters == ["'de"] and trait.endswith("Deserialize›<'de>") and "'" not in implementor:
        return "", implementor, importable("serde::de::DeserializeOwned")
    if "'any" in implementor + trait:
        parameters.insert(0, "'any")

    generics = f"[{', '.join(parameters)}] " if parameters else ""
    if predicates:
        generics += f"where [{', '.join(predicates)}] "
    return generics, implementor, trait
