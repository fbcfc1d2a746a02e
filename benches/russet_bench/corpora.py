"""Real cache values of a given mean length, from Debian packages. No two values share any part of the source.

- `json`: records of Debian's package index, by the Debian Project.
- `html`: fragments of Python's documentation, by the Python Software Foundation.
- `pickle`: Python pickles of the entries of WordNet, by Princeton University.
- `random`: incompressible bytes.

A corpus is cached in `DIRECTORY` as NAME-SIZE.bin, in which each value follows its length (32 bits, little-endian).
Delete the directory after a change to this module.
"""

import json
import pickle
import random
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TypeAlias

from . import ROOT, BenchError
from .package_index import read_packages

DIRECTORY = ROOT / "target/bench-corpora"
REAL = ["json", "html", "pickle"]
RANDOM = "random"
RANDOM_BYTES = 32_000_000
CORPUS_BYTES_MIN = 10_000_000

Record: TypeAlias = Mapping[str, object]


def load(name: str, size: int) -> list[bytes]:
    """Distinct values of half to twice `size`, in a reproducible random order."""
    path = DIRECTORY / f"{name}-{size}.bin"
    if not path.exists():
        _prepare(name, size, path)
    with path.open("rb") as file:
        return [file.read(int.from_bytes(length, "little")) for length in iter(lambda: file.read(4), b"")]


def _prepare(name: str, size: int, path: Path) -> None:
    print(f"Preparing {path}", file=sys.stderr)
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    source = {"json": _json_values, "html": _html_values, "pickle": _pickle_values, RANDOM: _random_values}[name]
    values = list(dict.fromkeys(value for value in source(size) if size / 2 <= len(value) <= size * 2))
    if sum(map(len, values)) < CORPUS_BYTES_MIN:
        raise BenchError(f"the source of the {name} corpus is incomplete: run `apt-get update` on Debian 12")
    random.Random(1).shuffle(values)
    partial = path.with_suffix(".partial")
    partial.write_bytes(b"".join(len(value).to_bytes(4, "little") + value for value in values))
    partial.replace(path)


def _json_values(size: int) -> Iterator[bytes]:
    encoder = json.JSONEncoder(separators=(",", ":"))
    records = (part for package in read_packages() for part in _split_record(package, size))
    return _pack(records, size, lambda group: encoder.encode(group).encode())


def _html_values(size: int) -> Iterator[bytes]:
    lengths = _lengths(size)
    for path in sorted(_unpacked("python3.11-doc").rglob("*.html")):
        page, start = b"" if path.is_symlink() else path.read_bytes(), 0
        while (end := page.find(b"<", start + next(lengths))) != -1:
            yield page[start:end]
            start = end
        yield page[start:]


def _pickle_values(size: int) -> Iterator[bytes]:
    paths = sorted(_unpacked("wordnet-base").glob("usr/share/wordnet/data.*"))
    # The indented lines are the license.
    lines = (line for path in paths for line in path.read_text("latin-1").splitlines() if not line.startswith(" "))
    return _pack(map(_parse_synset, lines), size, lambda group: pickle.dumps(group, protocol=5))


def _random_values(size: int) -> Iterator[bytes]:
    rng, lengths = random.Random(2), _lengths(size)
    return (rng.randbytes(next(lengths)) for _ in range(RANDOM_BYTES // size))


def _lengths(size: int) -> Iterator[int]:
    """Lengths vary so that no allocator's size classes decide the result."""
    rng = random.Random(3)
    while True:
        yield round(size * rng.uniform(0.75, 1.25))


def _split_record(record: Mapping[str, str], size: int) -> Iterator[Record]:
    """Divides a record that is much longer than `size` between its fields."""
    lengths = [len(name) + len(text) + len('"":"",') for name, text in record.items()]
    total, offset = sum(lengths), 0
    parts: list[dict[str, str]] = [{} for _ in range(max(1, round(total / size)))]
    for (name, text), length in zip(record.items(), lengths, strict=True):
        parts[(offset + length // 2) * len(parts) // total][name] = text
        offset += length
    return filter(None, parts)


def _pack(records: Iterable[Record], size: int, serialize: Callable[[list[Record]], bytes]) -> Iterator[bytes]:
    """Serializes lists of consecutive records."""
    lengths = _lengths(size)
    group: list[Record] = []
    separate_bytes, limit = 0, float(size)
    for record in records:
        length = len(serialize([record]))
        if group and separate_bytes + length / 2 > limit:
            yield (value := serialize(group))
            # A pickle stores each field name once, so a list is shorter than its separate records.
            limit = next(lengths) * separate_bytes / len(value)
            group, separate_bytes = [], 0
        group.append(record)
        separate_bytes += length
    yield serialize(group)


def _parse_synset(line: str) -> Record:
    """The line has an offset, a category, a part of speech, counted words, counted pointers and a gloss."""
    head, _, gloss = line.partition(" | ")
    fields = head.split()
    words_end = 4 + 2 * int(fields[3], 16)
    pointers = range(words_end + 1, words_end + 1 + 4 * int(fields[words_end]), 4)
    return {
        "id": int(fields[0]),
        "category": int(fields[1]),
        "part_of_speech": fields[2],
        "words": fields[4:words_end:2],
        "relations": [{"type": fields[index], "target_id": int(fields[index + 1])} for index in pointers],
        "definition": gloss.strip(),
    }


def _unpacked(package: str) -> Path:
    path = DIRECTORY / package
    if not path.exists():
        with tempfile.TemporaryDirectory(dir=DIRECTORY) as directory:
            subprocess.run(["apt-get", "download", package], cwd=directory, stdout=sys.stderr, check=True)
            subprocess.run(["dpkg-deb", "-x", *Path(directory).glob("*.deb"), package], cwd=directory, check=True)
            Path(directory, package).rename(path)
    return path
