"""Runs ordinary clients on Russet and on Redis or Valkey. The exit status is 1 if any fares worse on Russet."""

import argparse
import multiprocessing
import os
import re
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from russet_bench import BenchError, options
from russet_bench.deployment import is_russet

from . import certificates, full_cluster, incidents, proxy, replay, standalone, timeseries, verdict
from .search import Search
from .sweep import cost, sizes, syntax
from .target import Starter

SWEEPS = {"syntax": syntax.check, "sizes": sizes.check, "cost": cost.check, "memory": cost.check_memory}


def main() -> None:
    args = parse_arguments()
    exit_on_sigterm()
    try:
        # Reports a program that does not start once, instead of for every seed.
        for program in (args.russet, args.reference):
            is_russet(program)
        if args.full_cluster:
            has_passed = full_cluster.check(args.russet, args.reference, args.confirmations)
        elif args.certificates:
            has_passed = certificates.check(args.russet, args.reference, args.certificates)
        elif args.incidents:
            has_passed = incidents.check(args.russet, args.reference)
        elif args.timeseries:
            has_passed = timeseries.check(args.russet, args.reference, args.timeseries, args.seeds)
        elif args.replay:
            selection = replay.Selection(args.seeds, args.replay, args.cases)
            has_passed = replay.check(args.russet, args.reference, args.released, selection)
        elif args.sweep:
            has_passed = SWEEPS[args.sweep](args.russet, [args.reference, *args.also], args.released)
        else:
            has_passed = check_seeds(args)
    except (BenchError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"scripts/differential: {error}")
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    sys.exit(0 if has_passed else 1)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/differential", description=__doc__)
    add = parser.add_argument
    add("--russet", type=options.program, default=options.RELEASE_BUILD, help=f"default: {options.RELEASE_BUILD.path}")
    add("--reference", type=options.program, required=True, help="Valkey 9.1 or Redis 8.10")
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--seeds", type=parse_seeds, help="such as 7,1000-1300; a range excludes its end")
    mode.add_argument("--full-cluster", action="store_true", help="redis-py and ioredis on a cluster; needs Valkey")
    mode.add_argument("--certificates", metavar="PATTERN", help="TLS files from real tools; 'openssl*' or '*'")
    mode.add_argument("--incidents", action="store_true", help="single incidents, such as a kill; needs Redis 8.10")
    mode.add_argument(
        "--sweep", choices=SWEEPS, help="all options, the limits of all encodings, or all commands' times"
    )
    add("--also", type=options.program, action="append", default=[], help="a further reference for --sweep")
    add(
        "--released",
        type=options.program,
        help="an earlier Russet, which must accept what --sweep or --replay sends it",
    )
    add("--proxy", choices=["pinned", "0"], help="run the seeds in this database, on the proxy port of a cluster")
    add("--timeseries", type=Path, metavar="MODULE", help="run the seeds as TS.* sessions beside redistimeseries.so")
    add(
        "--replay", metavar="PATTERN", help="compare a master with its replica and AOF for these write commands, or '*'"
    )
    add("--cases", type=options.at_least(1), help="for --replay, a sample of so many cases of each command")
    add("--jobs", type=options.at_least(1), default=1, help="seeds that run concurrently (default: %(default)s)")
    add("--confirmations", type=options.at_least(0), default=2, help="reruns of a finding (default: %(default)s)")
    add("--no-shrink", action="store_true", help="report a failing seed with all its clients")
    add("--verbose", action="store_true", help="also print the counts of seeds that pass")
    args = parser.parse_args()
    for name in ("proxy", "timeseries", "replay"):
        if getattr(args, name) and not args.seeds:
            parser.error(f"--{name} needs --seeds")
    return args


def parse_seeds(text: str) -> list[int]:
    seeds: list[int] = []
    for part in text.split(","):
        bounds = re.fullmatch(r"(\d+)(?:-(\d+))?", part)
        if not bounds or not (span := range(int(bounds[1]), int(bounds[2] or int(bounds[1]) + 1))):
            raise argparse.ArgumentTypeError(f"{part!r} is neither a seed nor a range that contains one")
        seeds += span
    return seeds


def check_seeds(args: argparse.Namespace) -> bool:
    russet: Starter = partial(standalone.start, args.russet)
    if args.proxy:
        russet = partial(proxy.start, args.russet, proxy.PINNED_DATABASE if args.proxy == "pinned" else 0)
    reference = partial(standalone.start, args.reference)
    search = Search(russet, reference, args.confirmations, shrinks=not args.no_shrink)
    failed, start = [], time.monotonic()
    with multiprocessing.Pool(args.jobs, prepare_worker) as pool:
        for seed, comparison in zip(args.seeds, pool.imap(search.check, args.seeds), strict=True):
            problems = verdict.describe(comparison.findings)
            if comparison.reference.failure:
                problems = "no verdict, because the reference did not complete"
            if problems:
                failed.append(str(seed))
            if problems or args.verbose:
                print(f"seed {seed}: {problems or 'passed'}\n{comparison}\n", flush=True)
        pool.close()
        pool.join()
    spent = f"{time.monotonic() - start:.0f} s and {sum(os.times()[:4]):.0f} CPU seconds"
    print(f"{len(args.seeds) - len(failed)} of {len(args.seeds)} seeds passed in {spent}")
    if failed:
        print(f"to repeat the others: --seeds {','.join(failed)}")
    return not failed


def prepare_worker() -> None:
    """On an interrupt, the parent terminates its workers."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    exit_on_sigterm()


def exit_on_sigterm() -> None:
    """Unwinding the stack stops the servers and removes their directories."""
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))


if __name__ == "__main__":
    main()
