"""Command-line options and argument types that several benchmarks share."""

import math
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path

from .launcher import Program
from .report import MIN_ROUNDS

RELEASE_BUILD = Program("russet", "target/release/russet")


def add_rounds(parser: ArgumentParser, default: int = MIN_ROUNDS) -> None:
    parser.add_argument("--rounds", type=at_least(1), default=default, help="repetitions (default: %(default)s)")


def add_servers(parser: ArgumentParser) -> None:
    parser.add_argument("servers", nargs="+", type=program, metavar="[NAME=]PROGRAM")


def add_server_option(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--server",
        action="append",
        type=program,
        metavar="NAME=PROGRAM",
        help=f"may be repeated (default: {RELEASE_BUILD.path})",
    )


def add_binary(parser: ArgumentParser) -> None:
    parser.add_argument("--binary", type=program, default=RELEASE_BUILD, help=f"default: {RELEASE_BUILD.path}")


def add_builds(parser: ArgumentParser) -> None:
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument(
        "--also", type=program, metavar="NAME=PROGRAM", help="a second build of Russet, which the ratios ignore"
    )


def add_pin(parser: ArgumentParser) -> None:
    parser.add_argument("--pin", action="store_true", help="pin the server to one core and the load to another")


def add_preload(parser: ArgumentParser) -> None:
    parser.add_argument("--preload", metavar="LIBRARY", help="LD_PRELOAD for every server except the first")


def with_preload(programs: Sequence[Program], library: str | None) -> list[Program]:
    return [programs[0], *(replace(other, preload=library) for other in programs[1:])]


def program(text: str) -> Program:
    name, separator, path = text.partition("=")
    return Program(name, path) if separator else Program(Path(text).name, text)


def at_least(minimum: int) -> Callable[[str], int]:
    def integer(text: str) -> int:
        if int(text) < minimum:
            raise ArgumentTypeError(f"must be at least {minimum}")
        return int(text)

    return integer


def scale(text: str) -> float:
    if not 0.0001 <= float(text) < math.inf:
        raise ArgumentTypeError("must be a finite number of at least 0.0001")
    return float(text)


def subset_of(choices: Collection[str], separator: str = ",") -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        for name in text.split(separator):
            if name not in choices:
                raise ArgumentTypeError(f"unknown name {name!r}; choose from {separator.join(choices)}")
        return text.split(separator)

    return names
