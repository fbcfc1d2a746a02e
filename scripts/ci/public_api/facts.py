"""Derives the listing of the root crate from rustdoc's output."""

import re
from collections import defaultdict
from collections.abc import Iterator
from functools import partial

from .crates import Crates, Item, Json, tagged
from .listing import Listing
from .signatures import Printer, bounded

TYPE_KINDS = ("struct", "enum", "trait", "type_alias")
# The compiler implements further traits, which are unstable and vary between its versions.
AUTO_TRAITS = {"Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe"}
UNSTABLE_DERIVES = {"StructuralPartialEq", "TrivialClone"}


def collect(documents: list[Json], released: Listing) -> Listing:
    """A type with several paths is named as in `released`, so that it can move or be renamed behind a re-export."""
    crates = Crates(documents)
    released_names = {path for path, fact in released if re.match(r"(struct|enum|trait|type)\b", fact)}

    def preference(entry: tuple[str, Item]) -> tuple[bool, bool, int, str]:
        path, item = entry
        return path not in released_names, not path.endswith(f"::{item.name}"), path.count("::"), path

    return Collector(crates, sorted(crates.public_paths(), key=preference)).run()


class Collector:
    def __init__(self, crates: Crates, paths: list[tuple[str, Item]]) -> None:
        self.crates = crates
        self.names = {item: path for path, item in reversed(paths) if item.kind in TYPE_KINDS}
        self.exported = set(self.names)
        self.pending = paths
        self.listing: Listing = set()
        self.impls: dict[Item, list[Item]] = defaultdict(list)
        for item in crates.items.values():
            if item.kind == "impl" and not item.content["blanket_impl"] and (owner := self.owner_of(item)):
                self.impls[owner].append(item)

    def run(self) -> Listing:
        while self.pending:
            path, item = self.pending.pop()
            if self.names.get(item, path) != path:
                self.listing.add((path, f"use {self.names[item]}"))
                continue
            self.add(path, item, Printer(partial(self.name_of, item.crate)))
            for impl in self.impls[item]:
                self.add_impl(path, impl)
        return self.listing

    def owner_of(self, impl: Item) -> Item | None:
        """The item under which an `impl` is listed: the first of the workspace that its header names."""
        for_type, for_trait = (
            [item for id in ids_in(impl.content[part]) if (item := self.crates.resolve(impl.crate, id))]
            for part in ("for", "trait")
        )
        is_usable = all(item in self.exported or item in for_type for item in for_trait)
        return next(iter(for_type + for_trait), None) if is_usable else None

    def name_of(self, crate: str, id: int) -> str:
        item = self.crates.resolve(crate, id)
        if item is None:
            return external_name(self.crates.paths[crate][str(id)]["path"])
        if item not in self.names:
            # A caller cannot import this type, but can use its members.
            self.names[item] = f"(unnameable)::{item.name}"
            self.pending.append((self.names[item], item))
        return self.names[item]

    def add(self, path: str, item: Item, printer: Printer) -> None:
        self.listing.update([(path, fact) for fact in self.facts(item, printer)])
        for member in self.members(item):
            if member.is_public or item.kind != "struct":
                self.add(f"{path}::{member.name}", member, printer)

    def add_impl(self, path: str, impl: Item) -> None:
        content = impl.content
        printer = Printer(partial(self.name_of, impl.crate))
        printer.self_type = printer.type(content["for"])
        generics = printer.generics(content["generics"])
        members = self.crates.children(impl, content["items"])
        if content["trait"] is None:
            for member in (member for member in members if member.is_public):
                self.add(f"{path}::{member.name}", member, printer)
                if printer.self_type != path:
                    self.listing.add((f"{path}::{member.name}", f"in impl{generics} {printer.self_type}"))
            return
        trait = printer.path(content["trait"])
        if (
            content["is_negative"]
            or trait in UNSTABLE_DERIVES
            or (content["is_synthetic"] and trait not in AUTO_TRAITS)
        ):
            return
        fact = f"impl{generics} {trait}" + ("" if printer.self_type == path else f" for {printer.self_type}")
        types = [f"{item.name} = {printer.type(item.content['type'])}" for item in members if item.kind == "assoc_type"]
        self.listing.add((path, ", ".join([fact, *sorted(types)])))

    def members(self, item: Item) -> list[Item]:
        match item.kind, item.content:
            case ("enum", {"variants": ids}) | ("trait", {"items": ids}):
                return self.crates.children(item, ids)
            case _, {"kind": {"tuple": ids} | {"plain": {"fields": ids}} | {"struct": {"fields": ids}}}:
                return self.crates.children(item, ids)
        return []

    def facts(self, item: Item, printer: Printer) -> Iterator[str]:
        content, members = item.content, self.members(item)
        is_exhaustive = "non_exhaustive" not in item.attributes
        match item.kind:
            case "module" | "macro":
                yield item.kind
            case "use":
                yield f"use {printer.name_of(content['id'])}"
            case "function":
                yield printer.function(content)
                if content["header"]["is_const"]:
                    yield "const fn"
            case "constant" | "assoc_const":
                yield f"const {printer.type(content['type'])}"
            case "static":
                yield f"static {printer.type(content['type'])}"
            case "struct_field":
                yield f"field {printer.type(content)}"
            case "type_alias":
                yield f"type{printer.generics(content['generics'])} = {printer.type(content['type'])}"
            case "assoc_type":
                yield bounded(f"type{printer.generics(content['generics'])}", printer.bounds(content["bounds"]))
            case "struct":
                yield f"struct{printer.generics(content['generics'])}"
                if is_exhaustive and all(member.is_public for member in members):
                    yield f"exhaustive{shape(item, members)}"
            case "variant":
                yield "variant" + (f" = {content['discriminant']['value']}" if content["discriminant"] else "")
                if is_exhaustive:
                    yield f"exhaustive{shape(item, members)}"
            case "enum":
                yield f"enum{printer.generics(content['generics'])}"
                if is_exhaustive:
                    # The order determines casts to integers and derived comparisons.
                    yield f"exhaustive {{{', '.join(member.name for member in members)}}}"
            case "trait":
                yield bounded(f"trait{printer.generics(content['generics'])}", printer.bounds(content["bounds"]))
                required = ", ".join(sorted(member.name for member in members if is_required(member)))
                yield f"requires {'unsafe ' if content['is_unsafe'] else ''}{{{required}}}"
                if content["is_dyn_compatible"]:
                    yield "dyn compatible"
            case _:
                raise ValueError(f"unsupported item in rustdoc's output: {item.kind} {item.name}")


def shape(item: Item, fields: list[Item]) -> str:
    """The pattern that matches a struct or variant."""
    kind, content = tagged(item.content["kind"])
    names = ", ".join(sorted(field.name for field in fields))
    if content is None:
        return ""
    return f" ({names})" if kind == "tuple" else f" {{{names}}}"


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.content[default]


def external_name(path: list[str]) -> str:
    """Omits the inner modules of other crates, which change between their versions."""
    if path[0] not in ("std", "core", "alloc"):
        return f"{path[0]}::{path[-1]}"
    return f"{path[1]}::{path[-1]}" if path[1] in ("io", "fmt") else path[-1]


def ids_in(value: Json) -> Iterator[int]:
    """The items that a type refers to, outermost first."""
    if isinstance(value, dict):
        if "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for element in value:
            yield from ids_in(element)
