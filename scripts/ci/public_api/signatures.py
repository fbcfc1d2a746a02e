"""Prints rustdoc's types in Rust syntax, without what a caller cannot see: parameter names and elided lifetimes."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from .crates import Json, tagged


@dataclass
class Printer:
    name_of: Callable[[int], str]
    self_type: str = "Self"

    def type(self, value: Json) -> str:
        kind, content = tagged(value)
        match kind:
            case "primitive" | "generic":
                return self.self_type if content == "Self" else str(content)
            case "resolved_path":
                return self.path(content)
            case "tuple":
                return f"({self.types(content)})"
            case "slice":
                return f"[{self.type(content)}]"
            case "array":
                return f"[{self.type(content['type'])}; {content['len']}]"
            case "borrowed_ref":
                lifetime = "" if content["lifetime"] in (None, "'_") else content["lifetime"] + " "
                return f"&{lifetime}{'mut ' if content['is_mutable'] else ''}{self.type(content['type'])}"
            case "raw_pointer":
                return f"*{'mut' if content['is_mutable'] else 'const'} {self.type(content['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(content)}"
            case "dyn_trait":
                traits = [self.path(bound["trait"]) for bound in content["traits"]]
                return "dyn " + " + ".join(filter(None, [*traits, content["lifetime"]]))
            case "function_pointer":
                return self.function(content)
            case "qualified_path":
                return f"{self.type(content['self_type'])}::{content['name']}{self.arguments(content['args'])}"
        raise ValueError(f"unsupported type in rustdoc's output: {value}")

    def types(self, values: Iterable[Json]) -> str:
        return ", ".join(map(self.type, values))

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self.arguments(path["args"])

    def function(self, function: Json) -> str:
        header, signature = function["header"], function["sig"]
        prefix = "".join(f"{word} " for word in ("async", "unsafe") if header[f"is_{word}"])
        if header["abi"] != "Rust":
            prefix += f'extern "{tagged(header["abi"])[0]}" '
        inputs = ", ".join(
            Printer(self.name_of, "self").type(value) if name == "self" else self.type(value)
            for name, value in signature["inputs"]
        )
        generics = self.generics(function["generics"]) if "generics" in function else ""
        return f"{prefix}fn{generics}({inputs}){self.output(signature)}"

    def output(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, content = tagged(arguments)
        if kind == "parenthesized":
            return f"({self.types(content['inputs'])}){self.output(content)}"
        terms = [self.term(argument) for argument in content["args"] if argument != {"lifetime": "'_"}]
        for constraint in content["constraints"]:
            kind, binding = tagged(constraint["binding"])
            suffix = f" = {self.term(binding)}" if kind == "equality" else f": {self.bounds(binding)}"
            terms.append(constraint["name"] + suffix)
        return angle_brackets(terms)

    def term(self, term: Json) -> str:
        """A generic argument or a bound."""
        kind, content = tagged(term)
        match kind:
            case "type":
                return self.type(content)
            case "lifetime" | "outlives" | "param":
                return str(content)
            case "const" | "constant":
                return str(content["expr"])
            case "trait_bound":
                return ("?" if content["modifier"] == "maybe" else "") + self.path(content["trait"])
            case "use":
                return f"use<{', '.join(map(self.term, content))}>"
        raise ValueError(f"unsupported term in rustdoc's output: {term}")

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(sorted(map(self.term, bounds)))

    def generics(self, generics: Json) -> str:
        """The parameters, followed by the predicates of the `where` clause."""
        terms = []
        for parameter in generics["params"]:
            name, (kind, content) = parameter["name"], tagged(parameter["kind"])
            if kind == "lifetime":
                terms.append(bounded(name, " + ".join(content["outlives"])))
            elif kind == "const":
                default = f" = {content['default']}" if content["default"] else ""
                terms.append(f"const {name}: {self.type(content['type'])}{default}")
            elif not content["is_synthetic"]:
                default = f" = {self.type(content['default'])}" if content["default"] else ""
                terms.append(bounded(name, self.bounds(content["bounds"])) + default)
        predicates = [
            bounded(self.type(content["type"]), self.bounds(content["bounds"]))
            if kind == "bound_predicate"
            else bounded(content["lifetime"], " + ".join(content["outlives"]))
            for kind, content in map(tagged, generics["where_predicates"])
        ]
        return angle_brackets(terms + sorted(predicates))


def bounded(name: str, bounds: str) -> str:
    return f"{name}: {bounds}" if bounds else name


def angle_brackets(terms: list[str]) -> str:
    return f"<{', '.join(terms)}>" if terms else ""
