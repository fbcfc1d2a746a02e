"""Repeats measurements and renders them as Markdown, with method, median and range, or as rows of results."""

import datetime
import os
import re
import shlex
import subprocess
import sys
import textwrap
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import TypeAlias

from . import ROOT, results
from .launcher import Program

# Two samples of five from one distribution have disjoint ranges with a probability of 2 / 252.
MIN_ROUNDS = 5
# As in "duration (ms)" and "1,000 requests/s".
UNIT_OF_LABEL = re.compile(r"(?<=\()[^()]+(?=\)$)|(1,000 )?\w+/s$")


@dataclass(frozen=True)
class Metric:
    """A row of a report. `unit` is needed only if the label does not end in one; counts and ratios have none."""

    label: str
    decimals: int = 2
    higher_is_better: bool = False
    unit: str = ""


Sample: TypeAlias = dict[Metric, float]


class Report:
    def __init__(
        self, description: str | None, programs: Sequence[Program], rounds: int, *, is_paired: bool = False
    ) -> None:
        """The first line of `description` is the title, and the rest is the method.

        `is_paired` means that the servers of one round ran under the same conditions, so their ratio is meaningful.
        """
        self._is_paired = is_paired
        title, _, self._method = (description or "").partition("\n")
        self._title, self._programs, self._rounds = title.rstrip("."), programs, rounds
        self._rows: dict[Metric, list[list[float]]] = {}
        self._commit, self._start_ticks = _head_commit(), _cpu_ticks()

    def measure(self, measure_once: Callable[[Program], Sample], case: str = "") -> None:
        """Alternates between the servers within each round, so that drift affects them equally."""
        for _ in self.rounds(case):
            for column, program in enumerate(self._programs):
                self.add(column, labelled(case, measure_once(program)))

    def rounds(self, case: str = "") -> Iterator[int]:
        for number in range(1, self._rounds + 1):
            print(f"{case or self._title}: round {number} of {self._rounds}", file=sys.stderr)
            yield number

    def add(self, column: int, sample: Sample) -> None:
        for metric, value in sample.items():
            self._rows.setdefault(metric, [[] for _ in self._programs])[column].append(value)

    def publish(self, args: Namespace) -> None:
        """Prints the report and, with `--record`, writes it to the file of results."""
        self._commit = args.commit or self._commit
        print(self)
        if args.record:
            results.record(results.PATH, list(self._results(args.benchmark)))

    def __str__(self) -> str:
        names = [program.name for program in self._programs]
        legend = f"Rounds: {self._rounds}. Each cell gives the median and, in parentheses, the range."
        rows = [
            [metric.label, *(self._cell(metric, values) for values in columns)]
            for metric, columns in self._rows.items()
        ]
        if len(names) > 1:
            if self._is_paired:
                legend += f" The ratio divides {names[0]} by the best other server of the same round."
            else:
                legend += f" The ratio divides the median of {names[0]} by the best other median;"
                legend += " it is omitted where the ranges overlap."
            names.append("ratio")
            for row, (metric, columns) in zip(rows, self._rows.items(), strict=True):
                row.append((paired_comparison if self._is_paired else comparison)(metric, self._compared(columns)))
        table = [["measurement", *names], ["---"] * (len(names) + 1), *rows]
        origin = f"Measured with `{_command()}` on {datetime.date.today()}, at commit {self._commit}, on {_hardware()}."
        paragraphs = [_wrap(self._method), _wrap(f"{origin} {legend}")]
        return "\n\n".join([f"## {self._title}", *paragraphs, "".join(f"| {' | '.join(row)} |\n" for row in table)])

    def _compared(self, columns: list[list[float]]) -> list[list[float]]:
        return [values for program, values in zip(self._programs, columns, strict=True) if program.is_rival]

    def _cell(self, metric: Metric, values: Sequence[float]) -> str:
        if not values:
            return "n/a"
        middle, low, high = (f"{value:,.{metric.decimals}f}" for value in (median(values), min(values), max(values)))
        count = f", {len(values)} of {self._rounds} rounds" if len(values) < self._rounds else ""
        return f"{middle} ({low} to {high}{count})"

    def _results(self, benchmark: str) -> Iterator[results.Result]:
        ticks = [end - start for start, end in zip(self._start_ticks, _cpu_ticks(), strict=True)]
        conditions = f"{_hardware()}; steal time {100 * ticks[-1] / max(sum(ticks), 1):.1f} %"
        origin = (self._commit, str(datetime.date.today()), conditions, _command())

        def result(metric: Metric, server: str, values: Sequence[float]) -> results.Result:
            middle, low, high = (f"{statistic(values):.{metric.decimals}f}" for statistic in (median, min, max))
            unit = metric.unit or (found[0] if (found := UNIT_OF_LABEL.search(metric.label)) else "")
            return results.Result(benchmark, metric.label, server, middle, low, high, unit, str(len(values)), *origin)

        for metric, columns in self._rows.items():
            for program, values in zip(self._programs, columns, strict=True):
                if values:
                    yield result(metric, program.name, values)
            if self._is_paired and len(columns) > 1:
                ratios = _paired_ratios(metric, self._compared(columns))
                yield result(Metric(metric.label, unit="ratio"), "paired ratio", ratios)


def comparison(metric: Metric, columns: Sequence[Sequence[float]]) -> str:
    """Compares the first server with the best other one. A lead must clear the range of every other server."""
    subject, others = columns[0], [values for values in columns[1:] if values]
    if not subject or not others:
        return "n/a"
    if any(len(values) < MIN_ROUNDS for values in (subject, *others)):
        return "too few rounds"

    def beats(winner: Sequence[float], loser: Sequence[float]) -> bool:
        return min(winner) > max(loser) if metric.higher_is_better else max(winner) < min(loser)

    best = sorted(others, key=median, reverse=metric.higher_is_better)[0]
    if not beats(best, subject) and not all(beats(subject, values) for values in others):
        return "within noise"
    return f"{median(subject) / median(best):.2f}" if median(best) else "n/a"


def paired_comparison(metric: Metric, columns: Sequence[Sequence[float]]) -> str:
    """The median and range of the first server's ratio to the best other one in each round."""
    ratios = _paired_ratios(metric, columns)
    if len(ratios) < MIN_ROUNDS:
        return "too few rounds"
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def labelled(case: str, sample: Sample) -> Sample:
    if not case:
        return sample
    return {replace(metric, label=f"{case}: {metric.label}"): value for metric, value in sample.items()}


def percentile(values: Sequence[float], rank: float) -> float:
    return sorted(values)[min(int(len(values) * rank / 100), len(values) - 1)]


def _paired_ratios(metric: Metric, columns: Sequence[Sequence[float]]) -> list[float]:
    best = max if metric.higher_is_better else min
    return [subject / best(others) for subject, *others in zip(*columns, strict=True)]


def _head_commit() -> str:
    try:
        git = ["git", "rev-parse", "--short", "HEAD"]
        return subprocess.check_output(git, cwd=ROOT, text=True, stderr=subprocess.DEVNULL).strip()
    except (OSError, subprocess.CalledProcessError):
        return "unknown"


def _command() -> str:
    # Reports are published, so absolute paths are reduced to their file names.
    return shlex.join(["scripts/bench", *(re.sub(r"(^|=)/.*/", r"\1", word) for word in sys.argv[1:])])


def _hardware() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else os.uname().machine}"


def _cpu_ticks() -> list[int]:
    """The machine's CPU time by state. The last is steal time, which the hypervisor gave to other guests."""
    return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]


def _wrap(text: str) -> str:
    return textwrap.fill(" ".join(text.split()), 120, break_on_hyphens=False, break_long_words=False)
