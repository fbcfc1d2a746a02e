"""Turns Syft's CycloneDX document for Cargo.lock, on standard input, into the SBOM of the program.

It removes the crates that are not linked, and adds the licenses and the components that Cargo.lock does not list.
"""

import json
import sys
from typing import Any

from .components import Component, list_components


def complete(document: dict[str, Any], components: list[Component]) -> None:
    locked = {(entry["name"], entry.get("version")): entry for entry in document["components"]}
    edges = {edge["ref"]: edge["dependsOn"] for edge in document["dependencies"]}
    entries = []
    for component in components:
        entry = new_entry(component) if component.parent else locked[component.name, component.version]
        entry["licenses"] = [{"expression": component.license}]
        entries.append(entry)

    by_name = {entry["name"]: entry for entry in entries}
    for component, entry in zip(components, entries, strict=True):
        if component.parent:
            edges.setdefault(by_name[component.parent]["bom-ref"], []).append(entry["bom-ref"])
    references = {entry["bom-ref"] for entry in entries}
    document["dependencies"] = [
        {"ref": reference, "dependsOn": sorted(references.intersection(edges.get(reference, [])))}
        for reference in sorted(references)
    ]
    program = by_name["russet"]
    program["type"] = "application"
    document["metadata"]["component"] = program
    document["components"] = [entry for entry in entries if entry is not program]


def new_entry(component: Component) -> dict[str, Any]:
    purl = f"pkg:{component.purl_type}/{component.name}@{component.version}"
    entry = {
        "bom-ref": purl,
        "type": "library",
        "name": component.name,
        "version": component.version,
        "purl": purl,
        "externalReferences": [{"type": "website", "url": component.url}],
    }
    if component.cpe_product:
        entry["cpe"] = f"cpe:2.3:a:{component.cpe_product}:{component.version}:*:*:*:*:*:*:*"
    return entry


if __name__ == "__main__":
    sbom = json.load(sys.stdin)
    complete(sbom, list_components())
    print(json.dumps(sbom, indent=2))
