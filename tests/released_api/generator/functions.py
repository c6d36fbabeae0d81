"""Writes the check of one function or method, as a caller or as an implementor of a trait."""

import json
import re
from dataclasses import dataclass, replace

from api import Item, Json, tagged
from syntax import Syntax, Unnameable, angled, declare, parameter_names

NO_GENERICS = {"params": [], "where_predicates": []}


@dataclass
class Call:
    """A call of a function, with the names and types of the values that its caller passes."""

    path: str
    inputs: list[str]
    arguments: list[str]

    def __str__(self) -> str:
        return f"{self.path}({', '.join(self.arguments)})"


def check_function(
    syntax: Syntax, function: Item, path: str, is_send: bool, outer: Json = NO_GENERICS
) -> tuple[list[str], list[str]]:
    """Returns the statements that check a function, and the types that they cannot name.

    `outer` has the generics of the surrounding `impl` or trait.
    """
    if is_plain(function, outer):
        try:
            return [f"let _: {pointer_type(syntax, function)} = {path};"], []
        except Unnameable:
            pass

    wrapper = Wrapper(syntax, function, path, outer)
    return wrapper.statements(is_send), wrapper.unnamed


def is_plain(function: Item, outer: Json) -> bool:
    """Returns whether a function pointer can express the whole signature."""
    header = function.inner["header"]
    if header["is_const"] or header["is_async"] or outer["params"]:
        return False

    generics = function.inner["generics"]
    has_only_lifetimes = all(one["name"].startswith("'") for one in generics["params"])
    output = json.dumps(function.inner["sig"]["output"])
    return has_only_lifetimes and not generics["where_predicates"] and "impl_trait" not in output


def pointer_type(syntax: Syntax, function: Item) -> str:
    lifetimes, receiver, output = resolve_receiver(syntax, function)
    lifetimes += parameter_names(function.inner["generics"])
    inputs = [
        (receiver if name == "self" else syntax).type(node)
        for name, node in function.inner["sig"]["inputs"]
    ]

    prefix = f"for{angled(lifetimes)} " if lifetimes else ""
    return f"{prefix}fn({', '.join(inputs)}){output.result(function.inner['sig']['output'])}"


def resolve_receiver(syntax: Syntax, function: Item) -> tuple[list[str], Syntax, Syntax]:
    """Names the lifetime of `&self` if the result borrows from it, since a check has no `self`.

    Returns the lifetimes to declare, and the scopes of the receiver and of the result.
    """
    signature = function.inner["sig"]
    receiver = dict(signature["inputs"]).get("self", {}).get("borrowed_ref")
    if not receiver:
        return [], syntax, syntax
    if receiver["lifetime"] not in (None, "'_"):
        return [], syntax, replace(syntax, elided=receiver["lifetime"])

    named = replace(syntax, elided="'this")
    if "'this" not in replace(named, inferred=[]).result(signature["output"]):
        return [], syntax, syntax
    return ["'this"], named, named


class Wrapper:
    """A function with the released signature that forwards to the real one."""

    def __init__(self, syntax: Syntax, function: Item, path: str, outer: Json) -> None:
        self.function = function
        self.unnamed: list[str] = []
        generics = function.inner["generics"]

        lifetimes, receiver, self.output_syntax = resolve_receiver(syntax, function)
        self.parameters = [*lifetimes, *syntax.parameters(outer), *syntax.parameters(generics)]
        self.predicates = [*syntax.predicates(outer), *syntax.predicates(generics)]
        self.type_parameters = type_parameters(outer) + type_parameters(generics)
        self.constants = constant_parameters(outer) + constant_parameters(generics)

        turbofish = angled(type_parameters(generics))
        self.call = Call(f"{path}::{turbofish}" if turbofish else path, [], [])
        for i, (pattern, node) in enumerate(function.inner["sig"]["inputs"]):
            self.add_input(receiver if pattern == "self" else syntax, input_name(i, pattern), node)

    def add_input(self, syntax: Syntax, name: str, node: Json) -> None:
        try:
            self.call.inputs.append(f"{name}: {syntax.type(node)}")
            self.call.arguments.append(name)
        except Unnameable:
            if "impl_trait" in json.dumps(node):
                raise
            partial = replace(syntax, inferred=self.unnamed).type(node)
            self.call.arguments.append(f"any::<{partial}>()")

    def statements(self, is_send: bool) -> list[str]:
        output = self.function.inner["sig"]["output"]
        is_future = self.function.inner["header"]["is_async"] or is_opaque_future(output)
        if not is_future or not is_send:
            return [self.forward(is_send=False)]

        is_generic = self.type_parameters or "impl " in "".join(self.call.inputs)
        if is_generic:
            return [self.forward(is_send=False), self.send_if_arguments_are()]
        return [self.forward(is_send=True)]

    def forward(self, is_send: bool) -> str:
        header = self.function.inner["header"]
        output = self.function.inner["sig"]["output"]
        call = f"require_send({self.call})" if is_send else str(self.call)
        if header["is_async"]:
            call += ".await"

        try:
            result = self.output_syntax.result(output)
            body = call
        except Unnameable:
            result = ""
            partial = replace(self.output_syntax, inferred=self.unnamed).type(output)
            body = f"let _: {'_' if 'impl ' in partial else partial} = {call};"

        qualifier = "const " if header["is_const"] else "async " if header["is_async"] else ""
        signature = f"({', '.join(self.call.inputs)}){result}"
        declaration = declare(self.function.name, self.parameters, signature, self.predicates)
        return f"{{ {qualifier}{declaration} {{ {body} }} }}"

    def send_if_arguments_are(self) -> str:
        inputs = [re.sub(r": impl ", ": impl Send + Sync + ", one) for one in self.call.inputs]
        types = [name for name in self.type_parameters if name not in self.constants]
        predicates = self.predicates + [f"{name}: Send + Sync" for name in types]
        signature = f"({', '.join(inputs)})"
        declaration = declare(self.function.name, self.parameters, signature, predicates)
        return f"{{ {declaration} {{ require_send({self.call}); }} }}"


def type_parameters(generics: Json) -> list[str]:
    return [name for name in parameter_names(generics) if not name.startswith("'")]


def constant_parameters(generics: Json) -> list[str]:
    return [one["name"] for one in generics["params"] if "const" in one["kind"]]


def input_name(position: int, pattern: str) -> str:
    if pattern == "self":
        return "this"
    if re.fullmatch(r"_?[a-z]\w*", pattern) and pattern not in ("any", "this"):
        return pattern
    return f"argument_{position}"


def is_opaque_future(output: Json) -> bool:
    bounds = (output or {}).get("impl_trait", [])
    traits = [bound["trait_bound"]["trait"]["path"] for bound in bounds if "trait_bound" in bound]
    return any(name.split("::")[-1] == "Future" for name in traits)


def implement(syntax: Syntax, method: Item) -> str:
    """Writes a trait's method as an implementor would."""
    generics = method.inner["generics"]
    output = method.inner["sig"]["output"]
    is_async = method.inner["header"]["is_async"]

    if uses_async_trait(method):
        # Undo the macro's expansion, which is three times as long as what people write.
        added = [name for name in parameter_names(generics) if is_async_trait_lifetime(name)]
        syntax = syntax.substituting(dict.fromkeys(added, "'_"))
        generics = without_async_trait(generics)
        output = boxed_future_output(output)
        is_async = True

    inputs = [
        f"{'self' if name == 'self' else '_'}: {syntax.type(node)}"
        for name, node in method.inner["sig"]["inputs"]
    ]
    signature = re.sub(r"self: (&?(mut )?)Self\b", r"\1self", f"({', '.join(inputs)})")
    signature += syntax.result(output)

    parameters = syntax.parameters(generics)
    declaration = declare(method.name, parameters, signature, syntax.predicates(generics))
    # An opaque result needs a concrete type, and a future is the only one that is easy to make.
    body = "async { any() }" if is_opaque_future(output) else "any()"
    return f"{'async ' if is_async else ''}{declaration} {{ {body} }}"


def uses_async_trait(member: Item) -> bool:
    return member.kind == "function" and "'async_trait" in parameter_names(member.inner["generics"])


def is_async_trait_lifetime(name: str) -> bool:
    return re.fullmatch(r"'(life\d+|async_trait)", name) is not None


def without_async_trait(generics: Json) -> Json:
    parameters = generics["params"]
    predicates = generics["where_predicates"]
    return {
        "params": [one for one in parameters if not is_async_trait_lifetime(one["name"])],
        "where_predicates": [one for one in predicates if "'async_trait" not in json.dumps(one)],
    }


def boxed_future_output(pin: Json) -> Json:
    """Returns the `T` of `Pin<Box<dyn Future<Output = T>>>`."""
    future = first_argument(first_argument(pin))["dyn_trait"]["traits"][0]["trait"]
    binding = future["args"]["angle_bracketed"]["constraints"][0]["binding"]
    return tagged(binding)[1]["type"]


def first_argument(node: Json) -> Json:
    return node["resolved_path"]["args"]["angle_bracketed"]["args"][0]["type"]
