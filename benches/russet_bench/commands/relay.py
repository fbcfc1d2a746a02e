"""The relay of a Sentinel group.

`russet sentinel relay` and HAProxy stand before one Russet server. HAProxy runs in TCP mode, with one thread and
without logs. It runs with and without splicing, and the lower figure of each round counts. The figures cover only the
relay or HAProxy, which has a core of its own. redis-benchmark runs 50 clients, and alternates between them after
each tenth of the requests. Each idle connection has sent one PING.
"""

import itertools
import resource
import shutil
import tempfile
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from .. import BenchError, options, probes
from ..client import HOST
from ..launcher import (
    LOAD_CORE,
    SERVER_CORE,
    Program,
    Server,
    connect,
    free_port,
    launch,
    pinned_to,
    spawn,
    wait_until,
)
from ..report import Metric, Report, Sample
from .compare import build

VALUE_SIZES = {"200 bytes": 200, "10 KB": 10_000}
REQUESTS = 50_000
SLICES = 10
# The descriptors that a process needs beside two for each idle connection.
SPARE_DESCRIPTORS = 200
# The server's connections from the sentinels and the probes.
OTHER_CLIENTS_MAX = 20
HAPROXY_CONFIG = """global
  nbthread 1
  maxconn {connections}
  maxpipes 16
listen master
  mode tcp
  bind {host}:{port}
  timeout connect 10s
  timeout client 1h
  timeout server 1h
  server master {host}:{master_port}
"""
SPLICING = "  option splice-request\n  option splice-response\n"


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="multiplies the number of requests")
    parser.add_argument("--idle", type=options.at_least(1), default=10_000, help="connections (default: %(default)s)")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--haproxy", default="haproxy", help="a HAProxy executable (default: %(default)s)")


def run(args: Namespace) -> None:
    haproxy = shutil.which(args.haproxy) or shutil.which(args.haproxy, path="/usr/sbin")
    if haproxy is None:
        raise BenchError(f"{args.haproxy} was not found; install Debian's package haproxy, or pass --haproxy")
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    if descriptors < 2 * args.idle + SPARE_DESCRIPTORS:
        raise BenchError(f"{descriptors} open files allow only --idle {(descriptors - SPARE_DESCRIPTORS) // 2}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    russet = Program("Russet", args.program or build())
    report = Report(__doc__, [russet, Program("HAProxy", haproxy)], args.rounds, is_paired=True)
    # The load and the probe have connections too.
    connections = args.idle + 52
    with launch(russet, ["--maxclients", str(2 * connections)], prefix=pinned_to(LOAD_CORE)) as master:
        for _ in report.rounds():
            with ExitStack() as stack:
                forwarders = [stack.enter_context(launch_relay(russet.path, master, connections))]
                for extra_lines in "", SPLICING:
                    forwarders.append(stack.enter_context(launch_haproxy(haproxy, master, connections, extra_lines)))
                memory = [measure_memory(forwarder, args.idle) for forwarder in forwarders]
                cpu = measure_cpu(forwarders, args.scale)
            own, *rivals = (one | other for one, other in zip(cpu, memory, strict=True))
            report.add(0, own)
            report.add(1, {metric: min(sample[metric] for sample in rivals) for metric in own})
    report.publish(args)


@contextmanager
def launch_relay(executable: str, master: Server, connections: int) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory, ExitStack() as stack:
        sentinel_ports = [free_port() for _ in range(3)]
        for sentinel_port in sentinel_ports:
            config = Path(directory, f"{sentinel_port}.conf")
            config.write_text(f"bind {HOST}\nport {sentinel_port}\nsentinel monitor m {HOST} {master.port} 2\n")
            stack.enter_context(spawn([*pinned_to(LOAD_CORE), executable, "--sentinel", str(config)]))
        port = free_port()
        command = [executable, "sentinel", "relay", "--master-name=m", f"--listen={HOST}:{port}"]
        command += [f"--max-clients={connections}", *(f"{HOST}:{number}" for number in sentinel_ports)]
        yield stack.enter_context(launch_forwarder(command, port, Path(directory, "log")))


@contextmanager
def launch_haproxy(executable: str, master: Server, connections: int, extra_lines: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        port = free_port()
        config = Path(directory, "haproxy.cfg")
        lines = HAPROXY_CONFIG.format(host=HOST, port=port, master_port=master.port, connections=connections)
        config.write_text(lines + extra_lines)
        with launch_forwarder([executable, "-db", "-f", str(config)], port, Path(directory, "log")) as proxy:
            yield proxy


@contextmanager
def launch_forwarder(command: Sequence[str], port: int, log: Path) -> Iterator[Server]:
    with spawn([*pinned_to(SERVER_CORE), *command], log) as process:

        def is_ready() -> bool:
            if process.poll() is not None:
                raise BenchError(f"{command[0]} exited during startup:\n{log.read_text(errors='replace')}")
            with suppress(ConnectionError), connect(port) as probe:
                return probe.call("PING") == b"PONG"
            return False

        wait_until(f"{command[0]} to start", is_ready)
        with connect(port) as client:
            yield Server(process, port, client, is_pinned=True)


def measure_memory(forwarder: Server, idle_count: int) -> Sample:
    with ExitStack() as stack:
        for _ in range(idle_count):
            stack.enter_context(connect(forwarder.port)).call("PING")
        label = f"with {idle_count:,} idle connections (MB)"
        sample = {
            Metric(f"resident memory {label}", 1): probes.resident_bytes(forwarder) / 1e6,
            Metric(f"anonymous memory {label}", 1): probes.anonymous_bytes(forwarder) / 1e6,
        }
    clients = partial(forwarder.client.info, "clients")
    wait_until("the connections to close", lambda: int(clients()["connected_clients"]) <= OTHER_CLIENTS_MAX)
    return sample


def measure_cpu(forwarders: Sequence[Server], scale: float) -> list[Sample]:
    samples: list[Sample] = [{} for _ in forwarders]
    slice_requests = max(1, int(REQUESTS * scale / SLICES))
    for (size, value_bytes), command in itertools.product(VALUE_SIZES.items(), ["SET", "GET"]):
        metric = Metric(f"{command} of {size}: CPU time per request (µs)")
        for _ in range(SLICES):
            for forwarder, sample in zip(forwarders, samples, strict=True):
                before = probes.cpu_seconds(forwarder)
                forwarder.load(f"-t {command} -n {slice_requests} -c 50 -d {value_bytes}")
                microseconds = (probes.cpu_seconds(forwarder) - before) * 1e6
                sample[metric] = sample.get(metric, 0) + microseconds / (slice_requests * SLICES)
    return samples
