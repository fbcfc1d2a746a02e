"""Vector sets: CPU time, recall and memory.

The vectors are drawn around 1,000 random centres with NumPy. After one warm-up pass, 400 queries arrive on four
connections at once. Recall is the fraction of the ten nearest neighbours, computed in full precision, that VSIM
returns. CPU time includes all threads of the server.
"""

import itertools
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from .. import BenchError, options, probes
from ..client import Client, encode
from ..launcher import Program, connect, launch
from ..report import Metric, Report, Sample

QUERIES, CONNECTIONS, NEIGHBOURS = 400, 4, 10
EF_VALUES = (50, 100, 200, 400)


@dataclass(frozen=True)
class Dataset:
    vectors: list[bytes]
    queries: list[bytes]
    # For each query, the names of its nearest neighbours.
    nearest: list[list[bytes]]


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--dims", type=dimensions, default="128,768", help="default: %(default)s")
    parser.add_argument("--elements", type=options.at_least(NEIGHBOURS + 1), default=100_000)
    parser.add_argument("--quantizations", default="Q8,NOQUANT,BIN", help="default: %(default)s")
    parser.add_argument("--port", type=options.at_least(0), default=0, help="default: any free port")


def dimensions(text: str) -> list[int]:
    return list(map(options.at_least(1), text.split(",")))


def run(args: Namespace) -> None:
    report = Report(__doc__, args.servers, args.rounds)
    for dim in args.dims:
        dataset = generate(dim, args.elements)
        for quantization in args.quantizations.split(","):
            measure_once = partial(measure, dataset=dataset, quantization=quantization, port=args.port)
            report.measure(measure_once, f"{dim} dimensions, {quantization}")
    report.publish(args)


def generate(dim: int, elements: int) -> Dataset:
    # Imported here because no other benchmark needs it.
    try:
        import numpy as np
    except ImportError as error:
        raise BenchError("this benchmark requires NumPy: pip install numpy") from error
    rng = np.random.default_rng(dim)
    centres = rng.standard_normal((1000, dim), dtype=np.float32)
    vectors, queries = (
        rng.standard_normal((count, dim), dtype=np.float32) * np.float32(0.8)
        + centres[rng.integers(0, len(centres), count)]
        for count in (elements, QUERIES)
    )
    unit = vectors / np.linalg.norm(vectors, axis=1, keepdims=True)
    nearest = np.argpartition(-(queries @ unit.T), NEIGHBOURS, axis=1)[:, :NEIGHBOURS]
    return Dataset(
        [row.tobytes() for row in vectors],
        [row.tobytes() for row in queries],
        [[b"%d" % index for index in row] for row in nearest],
    )


def measure(program: Program, dataset: Dataset, quantization: str, port: int) -> Sample:
    with launch(program, port=port) as server, ExitStack() as stack:
        clients = [stack.enter_context(connect(server.port)) for _ in range(CONNECTIONS)]
        memory, cpu, count = probes.used_memory(server), probes.cpu_seconds(server), len(dataset.vectors)
        requests = (("VADD", "v", "FP32", vector, name, quantization) for name, vector in enumerate(dataset.vectors))
        server.client.fill(requests, batch_size=50)
        sample = {
            Metric("VADD CPU time (µs)", 0): (probes.cpu_seconds(server) - cpu) * 1e6 / count,
            Metric("bytes per element", 0, unit="bytes"): (probes.used_memory(server) - memory) / count,
        }
        search(clients, dataset, EF_VALUES[0])
        for ef in EF_VALUES:
            cpu = probes.cpu_seconds(server)
            sample[Metric(f"VSIM EF {ef} recall", 3, higher_is_better=True)] = search(clients, dataset, ef)
            sample[Metric(f"VSIM EF {ef} CPU time (µs)", 0)] = (probes.cpu_seconds(server) - cpu) * 1e6 / QUERIES
    return sample


def search(clients: list[Client], dataset: Dataset, ef: int) -> float:
    """Runs all queries and returns the recall."""
    requests = [encode(("VSIM", "v", "FP32", query, "COUNT", NEIGHBOURS, "EF", ef)) for query in dataset.queries]
    for index, client in enumerate(clients):
        client.send(b"".join(requests[index :: len(clients)]))
    found = 0
    for client, nearest in zip(itertools.cycle(clients), dataset.nearest):
        reply = client.read()
        if not isinstance(reply, list):
            raise BenchError(f"unexpected reply to VSIM: {reply!r}")
        found += sum(name in nearest for name in reply)
    return found / (NEIGHBOURS * QUERIES)
