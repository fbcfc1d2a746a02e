"""Compares the public API of the `russet` crate with the last release, and type-checks programs of that release."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from . import listing
from .build import Build
from .facts import collect

RELEASED = Path("tests/api/released.tsv")
ADDITIONS = Path("tests/api/additions.tsv")
PROGRAMS = [Path("tests/api/programs/benches", name) for name in ("instructions.rs", "storage.rs")]


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/check-api", description=__doc__)
    parser.add_argument("--release", action="store_true", help=f"move the additions to {RELEASED}")
    parser.add_argument(
        "cargo", nargs=argparse.REMAINDER, help="the Cargo command whose build is reused (default: check --lib)"
    )
    args = parser.parse_args()

    released, accepted = listing.parse(RELEASED.read_text()), listing.parse(ADDITIONS.read_text())
    with tempfile.TemporaryDirectory() as output:
        build = Build(args.cargo or ["check", "--lib"], Path(output))
        current = collect(build.document(), released)
        problems = [f"BREAKING: {program} does not compile" for program in PROGRAMS if not build.compiles(program)]

    problems += listing.breaking_changes(released, current)
    if not problems and os.environ.get("RUSSET_REWRITE") == "1":
        accepted = listing.accept_additions(released, accepted, current)
        ADDITIONS.write_text(listing.emit(accepted))
    problems += listing.unlisted_changes(released, accepted, current)
    if problems:
        print(*problems, sep="\n")
        print(f"\nRevert breaking changes. Hide new items, or list them in {ADDITIONS} with RUSSET_REWRITE=1.")
        print(f"An addition that was never released can be withdrawn by deleting its line from {ADDITIONS}.")
        print('See "The public API" in docs/internals/development.md.')
        return 1

    print(f"{len(listing.by_path(released))} released items are intact; {len(listing.by_path(accepted))} additions")
    if args.release:
        RELEASED.write_text(listing.emit(current))
        ADDITIONS.write_text("")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error.cmd[0]} failed with status {error.returncode}")
