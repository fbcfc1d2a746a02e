"""Large clusters.

Half of the nodes are masters and half are replicas. The cluster forms, idles, and then recovers from several masters
being killed at once. It runs in its own network namespace, which requires root, so all loopback traffic is counted as
the cluster's. CPU time and traffic are averages per node. With `--writers`, redis-benchmark writes to the first master
at full rate until the kill. With `--kill 1`, a client tries a write on that master's replica every 5 ms, and the
failover time lasts until the first is acknowledged.
"""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from .. import BenchError, cluster, options, probes
from ..launcher import LoadError, Program, Server, wait_until
from ..report import Metric, Report, Sample

# Slot 0, which the first master owns.
KEY = "{06S}:__rand_int__"


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--nodes", type=options.at_least(2), default=60)
    parser.add_argument("--kill", type=options.at_least(0), default=10, help="masters to kill")
    parser.add_argument("--timeout", type=options.at_least(1), default=15000, help="cluster-node-timeout, in ms")
    parser.add_argument("--idle", type=options.at_least(0), default=60, help="seconds; 60 covers every ping interval")
    parser.add_argument("--writers", type=options.at_least(0), default=0, help="clients that write until the kill")


def run(args: Namespace) -> None:
    if 2 * args.kill >= args.nodes // 2:
        raise BenchError(f"--kill must leave a majority of the {args.nodes // 2} masters")
    cluster.enter_network_namespace()
    report = Report(__doc__, args.servers, args.rounds)
    case = f"{args.nodes} nodes, {args.kill} killed" + (f", {args.writers} writers" if args.writers else "")
    report.measure(partial(measure, args=args), case)
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    sample: Sample = {}
    with cluster.launch_nodes(program, args.nodes, ["--cluster-node-timeout", str(args.timeout)]) as nodes:
        with phase(sample, "formation", nodes):
            masters, replicas = cluster.form(nodes)
        time.sleep(3)
        if args.idle:
            with phase(sample, "idle", nodes):
                time.sleep(args.idle)
        survivors = masters[args.kill :] + replicas
        with writing(masters[0], args.writers), phase(sample, "recovery", survivors):
            start = time.monotonic()
            for master in masters[: args.kill]:
                master.process.kill()
            if args.kill == 1:
                wait_until("a write", lambda: replicas[0].client.pipeline([("SET", KEY, 1)]) == [b"OK"], interval=0.005)
                sample[Metric("recovery: time until the first write (s)")] = time.monotonic() - start
            else:
                cluster.wait_for_field(replicas[: args.kill], "INFO replication", "role", "master")
                sample[Metric("recovery: time until the last promotion (s)")] = time.monotonic() - start
            cluster.wait_for_field(survivors, "CLUSTER INFO", "cluster_state", "ok")
    return sample


@contextmanager
def writing(master: Server, clients: int) -> Iterator[None]:
    if not clients:
        yield
        return
    # redis-benchmark exits when the master is killed.
    with suppress(LoadError), master.background_load(f"-c {clients} -r 100000 SET {KEY} {'x' * 64}") as load:
        time.sleep(1)
        if load.poll() is not None:
            raise BenchError("redis-benchmark exited before the kill")
        yield


@contextmanager
def phase(sample: Sample, name: str, nodes: list[Server]) -> Iterator[None]:
    start, cpu, sent = time.monotonic(), sum(map(probes.cpu_seconds, nodes)), loopback_bytes()
    yield
    seconds, kilobytes = time.monotonic() - start, (loopback_bytes() - sent) / 1000 / len(nodes)
    sample[Metric(f"{name}: duration (s)")] = seconds
    sample[Metric(f"{name}: CPU time (ms)", 0)] = (sum(map(probes.cpu_seconds, nodes)) - cpu) * 1000 / len(nodes)
    sample[Metric(f"{name}: traffic (KB)", 0)] = kilobytes
    sample[Metric(f"{name}: traffic (KB/s)", 1)] = kilobytes / seconds


def loopback_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().partition("lo:")[2].split()[0])
