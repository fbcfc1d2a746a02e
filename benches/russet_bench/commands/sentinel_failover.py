"""A crash under Sentinel.

A master, two replicas and three sentinels run the same program, with a quorum of two. The master is killed with
SIGKILL, at a random moment between the sentinels' pings. A client asks a sentinel for the master every 10 ms, and
writes to it. The outage ends with the first write that is accepted.
"""

import random
import tempfile
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from .. import options
from ..client import HOST, ReplyError
from ..launcher import IMMEDIATE_SYNC, Program, connect, free_port, launch, spawn, wait_until
from ..report import Metric, Report, Sample
from .compare import builds_and_rivals

POLL_SECONDS = 0.01
SENTINEL_PING_SECONDS = 1


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    options.add_builds(parser)
    parser.add_argument(
        "--down-after", type=options.at_least(100), default=5000, help="down-after-milliseconds (default: %(default)s)"
    )


def run(args: Namespace) -> None:
    report = Report(__doc__, builds_and_rivals(args), args.rounds)
    report.measure(partial(measure, down_after_ms=args.down_after), f"down-after-milliseconds {args.down_after}")
    report.publish(args)


def measure(program: Program, down_after_ms: int) -> Sample:
    with ExitStack() as stack:
        master = stack.enter_context(launch(program, IMMEDIATE_SYNC))
        for _ in range(2):
            stack.enter_context(launch(program, ["--replicaof", HOST, str(master.port)]))
        master.client.call("SET", "key", "value")
        wait_until("the replicas to sync", lambda: master.client.integer("WAIT", 2, 100) == 2)
        ports = [start_sentinel(stack, program, master.port, down_after_ms) for _ in range(3)]
        for port in ports:
            wait_until("the sentinels to meet", partial(knows_group, port))
        # A sentinel promotes only a replica whose INFO it has read.
        time.sleep(SENTINEL_PING_SECONDS * (1 + random.random()))
        master.process.kill()
        master.process.wait()
        seconds = wait_until("the failover", partial(can_write, ports[0]), interval=POLL_SECONDS)
    return {Metric("outage (s)"): seconds}


def start_sentinel(stack: ExitStack, program: Program, master_port: int, down_after_ms: int) -> int:
    """Returns the sentinel's port."""
    port = free_port()
    config = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-bench-")), "sentinel.conf")
    config.write_text(
        f"bind {HOST}\nport {port}\nsentinel monitor m {HOST} {master_port} 2\n"
        f"sentinel down-after-milliseconds m {down_after_ms}\nsentinel failover-timeout m 60000\n"
    )
    stack.enter_context(spawn([program.executable(), str(config), "--sentinel"], preload=program.preload))
    return port


def knows_group(sentinel_port: int) -> bool:
    with suppress(ConnectionError), connect(sentinel_port) as sentinel:
        return sentinel.info("sentinel")["master0"].endswith("slaves=2,sentinels=3")
    return False


def can_write(sentinel_port: int) -> bool:
    with connect(sentinel_port) as sentinel:
        address = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m")
    assert isinstance(address, list)
    assert isinstance(address[1], bytes)
    with suppress(ConnectionError, ReplyError), connect(int(address[1])) as master:
        return master.call("SET", "key", "value") == b"OK"
    return False
