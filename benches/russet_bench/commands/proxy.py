"""The proxy port.

CPU time per request in microseconds, summed over all server-side processes. Three Russet masters are reached through
the proxy port of one of them, and three standalone Redis servers through one twemproxy. twemproxy has one connection
per server and the cheapest distribution (`modula`); it runs with buffers of 512 bytes and of 16 KB, and the lower
figure of each round counts. redis-benchmark runs 50 clients on 100,000 keys with 64-byte values. Nothing is pinned.
"""

import shutil
import tempfile
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from .. import BenchError, cluster, options, probes
from ..client import HOST
from ..launcher import Program, Server, connect, free_port, launch, spawn, wait_until
from ..report import Metric, Report, Sample
from .compare import build, identify, newest_reference

SHARDS = 3
KEYS = 100_000
VALUE_BYTES = 64
MBUF_SIZES = (512, 16384)
# The arguments of redis-benchmark, and the number of requests.
CASES = {
    "GET": ("-t get", 48_000),
    "SET": ("-t set", 48_000),
    "GET, pipeline 16": ("-t get -P 16", 320_000),
    "SET, pipeline 16": ("-t set -P 16", 320_000),
}
TWEMPROXY_CONFIG = """bench:
  listen: {host}:{port}
  redis: true
  hash: fnv1a_64
  distribution: modula
  preconnect: true
  server_connections: 1
  servers:
"""


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="multiplies the number of requests")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--redis", help="a Redis executable (default: the newest reference server)")
    parser.add_argument("--twemproxy", default="nutcracker", help="a twemproxy executable (default: %(default)s)")


def run(args: Namespace) -> None:
    twemproxy = shutil.which(args.twemproxy) or shutil.which(args.twemproxy, path="/usr/sbin")
    if twemproxy is None:
        raise BenchError(f"{args.twemproxy} was not found; install Debian's package nutcracker, or pass --twemproxy")
    russet = Program("Russet", args.program or build())
    redis = identify(args.redis) if args.redis else newest_reference("Redis")
    report = Report(__doc__, [russet, replace(redis, name=f"{redis.name} with twemproxy")], args.rounds)
    for _ in report.rounds():
        report.add(0, measure_russet(russet, args.scale))
        samples = [measure_redis(redis, twemproxy, size, args.scale) for size in MBUF_SIZES]
        report.add(1, {metric: min(sample[metric] for sample in samples) for metric in samples[0]})
    report.publish(args)


def measure_russet(program: Program, scale: float) -> Sample:
    with ExitStack() as stack:
        masters = []
        for _ in range(SHARDS):
            proxy_port = free_port()
            ports = ["--cluster-port", str(free_port()), "--proxy-port", str(proxy_port)]
            masters.append(stack.enter_context(launch(program, ["--cluster-enabled", "yes", *ports])))
        cluster.form(masters, master_count=SHARDS)
        return measure(replace(masters[-1], port=proxy_port), masters, scale)


def measure_redis(program: Program, twemproxy: str, mbuf_size: int, scale: float) -> Sample:
    with ExitStack() as stack:
        servers = [stack.enter_context(launch(program)) for _ in range(SHARDS)]
        proxy = stack.enter_context(launch_twemproxy(twemproxy, mbuf_size, servers))
        return measure(proxy, [proxy, *servers], scale)


@contextmanager
def launch_twemproxy(executable: str, mbuf_size: int, servers: Sequence[Server]) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        port, config, log = free_port(), Path(directory, "config.yml"), Path(directory, "log")
        addresses = "".join(f"    - {HOST}:{server.port}:1\n" for server in servers)
        config.write_text(TWEMPROXY_CONFIG.format(host=HOST, port=port) + addresses)
        command = [executable, f"--conf-file={config}", f"--output={log}", f"--pid-file={directory}/pid"]
        command += [f"--stats-addr={HOST}", f"--stats-port={free_port()}", f"--mbuf-size={mbuf_size}", "--verbose=4"]
        with spawn(command, log) as process:

            def is_ready() -> bool:
                if process.poll() is not None:
                    raise BenchError(f"twemproxy exited during startup:\n{log.read_text(errors='replace')}")
                with suppress(ConnectionError), connect(port):
                    return True
                return False

            wait_until("twemproxy to start", is_ready)
            with connect(port) as client:
                yield Server(process, port, client, is_pinned=False)


def measure(entry: Server, processes: Sequence[Server], scale: float) -> Sample:
    with connect(entry.port) as client:
        client.fill(("SET", f"key:{number:012}", "x" * VALUE_BYTES) for number in range(KEYS))
    sample: Sample = {}
    for name, (arguments, unscaled) in CASES.items():
        requests = int(unscaled * scale)
        before = sum(map(probes.cpu_seconds, processes))
        entry.load(f"{arguments} -n {requests} -c 50 -d {VALUE_BYTES} -r {KEYS}")
        sample[Metric(name, unit="µs")] = (sum(map(probes.cpu_seconds, processes)) - before) / requests * 1e6
    return sample
