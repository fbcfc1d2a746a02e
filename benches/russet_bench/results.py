"""The checked-in file of results, with one row per benchmark, case and server."""

import csv
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from . import ROOT

PATH = ROOT / "benches/results.tsv"


class Result(NamedTuple):
    """The fields are the columns of the file."""

    benchmark: str
    case: str
    server: str
    median: str
    min: str
    max: str
    unit: str
    rounds: str
    commit: str
    date: str
    conditions: str
    command: str


def read(path: Path) -> list[Result]:
    with path.open(newline="", encoding="utf-8") as file:
        return [Result(**row) for row in csv.DictReader(file, delimiter="\t")]


def record(path: Path, results: Sequence[Result]) -> None:
    """Replaces the rows of the measured cases for all servers, since only servers of one run are comparable."""
    measured = {(result.benchmark, result.case) for result in results}
    kept = [old for old in read(path) if (old.benchmark, old.case) not in measured] if path.exists() else []
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file, delimiter="\t", lineterminator="\n")
        writer.writerow(Result._fields)
        writer.writerows(sorted([*kept, *results], key=lambda result: result.benchmark))
