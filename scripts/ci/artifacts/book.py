"""Copies the manual, and every file that it links to, into the directory that mdBook reads.

The copy has the repository's layout, so relative links stay valid. The sidebar follows the tables of docs/README.md.
"""

import os
import re
import shutil
import sys
from pathlib import Path

from .components import REPOSITORY, read
from .downloads import Release

HOME = Path("README.md")
INDEX = Path("docs/README.md")
INTERNALS = Path("docs/internals/README.md")
# The path in a relative link, without its fragment.
LINK = re.compile(r"(?<=\]\()[^\s:#)]+(?=[#)])")
IMAGE_SUFFIXES = {".png", ".svg"}


def main(destination: Path) -> None:
    pending = [HOME, *(path.relative_to(REPOSITORY) for path in REPOSITORY.glob("docs/**/*.md"))]
    copied = set()
    release = Release.from_environment()
    while pending:
        path = pending.pop()
        # The link check reports a missing file, with the page that refers to it.
        if path in copied or not (REPOSITORY / path).is_file():
            continue
        copied.add(path)
        copy = destination / site_path(path)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            text = read(REPOSITORY / path)
            if release is not None:
                text = release.fill(text)
            pending += targets(path, text)
            copy.write_text(LINK.sub(lambda link: site_path(Path(link[0])), text), encoding="utf-8")
        else:
            shutil.copyfile(REPOSITORY / path, copy)
    pages = {path for path in copied if path.suffix == ".md"}
    (destination / "SUMMARY.md").write_text(summary(pages), encoding="utf-8")


def summary(pages: set[Path]) -> str:
    """Lists the pages of each section of the index. All other pages are folded under one entry, the internals."""
    unlisted = pages - {HOME, INDEX, INTERNALS}
    lines = ["# Summary", entry(HOME), entry(INDEX)]
    for section in read(REPOSITORY / INDEX).split("\n## ")[1:]:
        heading, table = section.split("\n", 1)
        listed = [page for page in targets(INDEX, table) if page in unlisted]
        unlisted.difference_update(listed)
        lines.append(f"# {heading}")
        lines += [f"- {entry(page)}" for page in listed]

    indexed = [page for page in targets(INTERNALS, read(REPOSITORY / INTERNALS)) if page in unlisted]
    unlisted.difference_update(indexed)
    lines.append(f"- {entry(INTERNALS)}")
    lines += [f"  - {entry(page)}" for page in [*indexed, *sorted(unlisted)]]
    return "\n".join(lines) + "\n"


def targets(page: Path, text: str) -> list[Path]:
    """Returns the distinct files that the text links to, relative to the repository."""
    paths = [Path(os.path.normpath(page.parent / link)) for link in LINK.findall(text)]
    return [path for path in dict.fromkeys(paths) if not path.is_absolute() and ".." not in path.parts]


def site_path(path: Path) -> str:
    if path.name == "README.md":
        return str(path.with_name("index.md"))
    if path.suffix == ".md" or path.suffix in IMAGE_SUFFIXES:
        return str(path)
    # A browser displays a text file, but downloads a file of an unknown type.
    return f"{path}.txt"


def entry(page: Path) -> str:
    language = " (Chinese)" if page.name.endswith(".zh.md") else ""
    return f"[{title(page)}{language}]({site_path(page)})"


def title(page: Path) -> str:
    heading = re.search(r"^# (.+)", read(REPOSITORY / page), re.MULTILINE)
    return heading[1] if heading else page.stem


if __name__ == "__main__":
    main(Path(sys.argv[1]))
