"""Dragonfly as a rival. It never runs with a route to another host, because by default it contacts the internet."""

import socket
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from dataclasses import dataclass, replace

from . import BenchError, cluster
from .launcher import Program, launch

# Dragonfly does not start with a lower limit per thread.
MEGABYTES_MIN = 256


@dataclass(frozen=True)
class Dragonfly(Program):
    threads: int = 1

    def arguments(self, host: str, port: int, directory: str, options: Sequence[str]) -> list[str]:
        _require_only_loopback()
        return [
            f"--bind={host}",
            f"--port={port}",
            f"--dir={directory}",
            "--logtostderr",
            f"--proactor_threads={self.threads}",
            # Otherwise it pins its threads, even where the other servers may use any core.
            "--proactor_affinity_mode=off",
            # Sets take less memory in this encoding.
            "--use_oah_set",
            *options,
            # Last, so that no option overrides it.
            "--version_check=false",
        ]


def add_option(parser: ArgumentParser) -> None:
    parser.add_argument("--dragonfly", metavar="PROGRAM", help="also measure this Dragonfly executable; needs root")


def prepare(args: Namespace) -> list[Dragonfly]:
    """The program of `--dragonfly`, if any.

    Restarts the benchmark in a network namespace, so call this after all downloads and before any measurement.
    """
    if not args.dragonfly:
        return []
    cluster.enter_network_namespace()
    # Recording replaces the rows of the same benchmark and case, which must not affect runs without Dragonfly.
    args.benchmark = "dragonfly"
    program = Dragonfly("Dragonfly", args.dragonfly)
    with launch(program) as server:
        build = server.client.info("server")["dragonfly_version"]
    version = build.removeprefix("df-v").partition("-")[0]
    return [replace(program, name=f"Dragonfly {version}")]


def _require_only_loopback() -> None:
    others = [name for _, name in socket.if_nameindex() if name != "lo"]
    if others:
        raise BenchError(
            f"Dragonfly must run in a network namespace with only loopback, but this one has {', '.join(others)}; "
            "`unshare --net` creates one, and `ip link set lo up` enables its loopback"
        )
