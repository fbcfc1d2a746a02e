"""Resolves items and re-exports across the rustdoc output of several crates."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

Json = Any

ROOT_CRATE = "russet"
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclass(frozen=True)
class Item:
    crate: str
    id: int
    name: str = field(compare=False)
    is_public: bool = field(compare=False)
    attributes: list[Json] = field(compare=False)
    kind: str = field(compare=False)
    content: Json = field(compare=False)


class Crates:
    def __init__(self, documents: list[Json]) -> None:
        self.items: dict[tuple[str, int], Item] = {}
        self.paths: dict[str, Json] = {}
        # IDs are local to a crate. Other crates refer to an item by its kind and the path of its definition.
        self.definitions: dict[tuple[str, ...], Item] = {}
        for document in documents:
            crate = document["index"][str(document["root"])]["name"]
            self.paths[crate] = document["paths"]
            for key, raw in document["index"].items():
                if raw["crate_id"] != 0:
                    continue
                is_public = raw["visibility"] == "public"
                item = Item(crate, raw["id"], raw["name"], is_public, raw["attrs"], *tagged(raw["inner"]))
                self.items[crate, item.id] = item
                if summary := document["paths"].get(key):
                    self.definitions[(summary["kind"], *summary["path"])] = item

    def resolve(self, crate: str, id: int) -> Item | None:
        """The item that `crate` knows by `id`, or None if it is defined outside the workspace."""
        if item := self.items.get((crate, id)):
            return item
        summary = self.paths[crate][str(id)]
        return self.definitions[(summary["kind"], *summary["path"])] if summary["path"][0] in self.paths else None

    def children(self, parent: Item, ids: list[int]) -> list[Item]:
        return [self.items[parent.crate, id] for id in ids]

    def public_paths(self) -> Iterator[tuple[str, Item]]:
        """Every path that a user of the root crate can import."""
        pending = [("", [self.definitions["module", ROOT_CRATE]])]
        while pending:
            prefix, modules = pending.pop()
            for (name, _), item in self.exports(modules[-1]).items():
                yield prefix + name, item
                if item.kind == "module" and item not in modules:
                    pending.append((f"{prefix}{name}::", [*modules, item]))

    def exports(self, module: Item) -> dict[tuple[str, str], Item]:
        """The public items of a module, by name and namespace. A named item shadows one from a glob import."""
        named, globbed = {}, {}
        for item in self.children(module, module.content["items"]):
            if not item.is_public:
                continue
            name = item.name
            if item.kind == "use":
                use = item.content
                name, item = use["name"], self.resolve(item.crate, use["id"]) or item
                if use["is_glob"]:
                    globbed.update(self.exports(item))
                    continue
            named[name, NAMESPACES.get(item.kind, "type")] = item
        return globbed | named
