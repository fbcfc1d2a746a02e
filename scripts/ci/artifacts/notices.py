"""Prints THIRD-PARTY-NOTICES: every component of the program, and then each distinct license text once."""

import sys

from .components import Component, list_components

INTRODUCTION = """Third-party notices

Russet is licensed under MIT or Apache-2.0; see LICENSE-MIT and LICENSE-APACHE.
The program contains the following software. The numbered texts follow the list.
"""


def render(components: list[Component]) -> str:
    entries = []
    texts = []
    numbers: dict[str, int] = {}
    for component in components:
        cited = set()
        for text in component.texts:
            # Many copies of a license differ only in whitespace.
            words = " ".join(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                texts.append(f" Text {numbers[words]} ".center(80, "=") + f"\n\n{text.rstrip()}\n")
            cited.add(numbers[words])
        entries.append(
            f"{component.name} {component.version}\n"
            f"  Source: {component.url}\n"
            f"  License: {component.license}\n"
            f"  Texts: {', '.join(map(str, sorted(cited)))}\n"
        )
    return "\n".join([INTRODUCTION, *entries, *texts])


if __name__ == "__main__":
    third_party = [component for component in list_components() if component.is_third_party]
    sys.stdout.buffer.write(render(third_party).encode())
