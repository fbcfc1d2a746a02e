"""What the benchmarks of built-in modules share: the rival is a Redis server that loads the original module."""

import os
from argparse import ArgumentParser, Namespace
from contextlib import AbstractContextManager
from pathlib import Path

from . import BenchError, options, probes
from .launcher import Program, Server, launch


def add_arguments(parser: ArgumentParser, library: str) -> None:
    options.add_rounds(parser)
    options.add_binary(parser)
    parser.add_argument("--module", type=Path, required=True, help=f"the path of {library}")
    parser.add_argument(
        "--redis",
        default=os.environ.get("RUSSET_TEST_REDIS_8_10", "redis-server"),
        help="the server that loads the module (default: $RUSSET_TEST_REDIS_8_10, or redis-server)",
    )
    options.add_preload(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for item and request counts")


def programs(args: Namespace, rival: str) -> list[Program]:
    if not args.module.is_file():
        raise BenchError(f"{args.module} is not a file")
    return options.with_preload([args.binary, Program(rival, args.redis)], args.preload)


def start(program: Program, args: Namespace) -> AbstractContextManager[Server]:
    """Starts a pinned server, with the module unless it is the one under test."""
    return launch(program, [] if program == args.binary else ["--loadmodule", str(args.module.resolve())], pin=True)


def cpu_us(server: Server, requests: int, load: str) -> float:
    """The server's CPU time per command under a redis-benchmark load."""
    commands, before = probes.commands_processed(server), probes.cpu_seconds(server)
    server.load(f"-n {requests} {load}")
    return (probes.cpu_seconds(server) - before) / (probes.commands_processed(server) - commands) * 1e6
