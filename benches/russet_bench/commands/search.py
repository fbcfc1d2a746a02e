"""Search: CPU time and memory.

CPU time of the server per request, in microseconds, from one client with a pipeline of 16. A hash has a tag out of
1,000, a number, and a text of 12 words out of 50,000 with Zipf frequencies. A query returns 10 documents with their
content. The tag and the range match 0.1 % of the documents; the words of a text query have ranks from 100 to 1,000. The
vectors have 64 dimensions and form 100 clusters; each server gets the least EF_RUNTIME with a recall of 0.95. Both
servers are loaded once, so the rows of loading have one round. Memory is the growth of the resident set, with the keys.
"""

import itertools
import random
import struct
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial

from .. import BenchError, modules, probes
from ..client import Request, checked
from ..launcher import Server, wait_until
from ..report import Metric, Report, Sample, labelled

DOCUMENT_COUNTS = (100_000, 1_000_000)
VECTOR_COUNT = 100_000
QUERIES = 800
PIPELINE = 16
TAGS = 1000
NUMBERS = 1_000_000
WORDS = 50_000
DIMENSIONS = 64
CLUSTERS = 100
RECALL = 0.95
RECALL_QUERIES = 100
FLAT_QUERIES = 96


def add_arguments(parser: ArgumentParser) -> None:
    modules.add_arguments(parser, "redisearch.so")


def run(args: Namespace) -> None:
    programs = modules.programs(args, "RediSearch")
    report = Report(__doc__, programs, args.rounds)
    cases: list[tuple[Callable[[Report, Sequence[Server], int], None], int]]
    cases = [*((measure_documents, count) for count in DOCUMENT_COUNTS), (measure_vectors, VECTOR_COUNT)]
    for measure, count in cases:
        with ExitStack() as stack:
            servers = [stack.enter_context(modules.start(program, args)) for program in programs]
            measure(report, servers, max(100, int(count * args.scale)))
    report.publish(args)


def measure_documents(report: Report, servers: Sequence[Server], count: int) -> None:
    case = f"{count:,} documents"
    for column, server in enumerate(servers):
        server.client.call("FT.CREATE", "idx", "SCHEMA", "tag", "TAG", "number", "NUMERIC", "text", "TEXT")
        report.add(column, labelled(case, load(server, documents(count), count)))
    rng = random.Random(2)
    starts = [rng.randrange(NUMBERS) for _ in range(QUERIES)]
    texts = {
        "tag": [f"@tag:{{t{rng.randrange(TAGS)}}}" for _ in range(QUERIES)],
        "range": [f"@number:[{start} {start + NUMBERS // 1000}]" for start in starts],
        "word": [f"w{rng.randrange(100, 1000)}" for _ in range(QUERIES)],
        "two words": [f"w{rng.randrange(100, 1000)} w{rng.randrange(100, 1000)}" for _ in range(QUERIES)],
    }
    for _ in report.rounds(case):
        for name, queries in texts.items():
            requests = [("FT.SEARCH", "idx", query, "DIALECT", 2) for query in queries]
            for column, server in enumerate(servers):
                report.add(
                    column, labelled(case, {Metric(name, 1, unit="µs"): cpu_us(server, requests, len(requests))})
                )


def measure_vectors(report: Report, servers: Sequence[Server], count: int) -> None:
    case = f"{count:,} vectors"
    stored, queries = list(vectors(count)), list(vectors(QUERIES, seed=4))
    requests_by_server = []
    for column, server in enumerate(servers):
        server.client.call(*vector_index("idx", "HNSW"))
        writes = (("HSET", f"doc:{number}", "vector", vector) for number, vector in enumerate(stored))
        sample = load(server, writes, count)
        server.client.call(*vector_index("exact", "FLAT"))
        wait_until("the FLAT index to be built", partial(is_built, server, "exact"))
        ef, recall = tune(server, queries[:RECALL_QUERIES])
        report.add(column, labelled(case, sample | {Metric("EF_RUNTIME", 0): ef, Metric("recall", 3): recall}))
        requests_by_server.append([knn("idx", vector, f"EF_RUNTIME {ef}") for vector in queries])
    flat = [knn("exact", vector) for vector in queries[:FLAT_QUERIES]]
    for _ in report.rounds(case):
        for column, (server, requests) in enumerate(zip(servers, requests_by_server, strict=True)):
            report.add(
                column, labelled(case, {Metric("KNN 10, HNSW", 1, unit="µs"): cpu_us(server, requests, len(requests))})
            )
        for column, server in enumerate(servers):
            report.add(column, labelled(case, {Metric("KNN 10, FLAT", 1, unit="µs"): cpu_us(server, flat, len(flat))}))


def documents(count: int) -> Iterator[Request]:
    rng = random.Random(1)
    words = [f"w{rank}" for rank in range(WORDS)]
    weights = list(itertools.accumulate(1 / (rank + 1) for rank in range(WORDS)))
    for number in range(count):
        text = " ".join(rng.choices(words, cum_weights=weights, k=12))
        yield (
            "HSET",
            f"doc:{number}",
            "tag",
            f"t{rng.randrange(TAGS)}",
            "number",
            rng.randrange(NUMBERS),
            "text",
            text,
        )


def vectors(count: int, seed: int = 3) -> Iterator[bytes]:
    rng = random.Random(0)
    centers = [[rng.gauss(0, 1) for _ in range(DIMENSIONS)] for _ in range(CLUSTERS)]
    rng.seed(seed)
    for _ in range(count):
        yield struct.pack(f"<{DIMENSIONS}f", *(rng.gauss(component, 0.5) for component in rng.choice(centers)))


def vector_index(name: str, algorithm: str) -> Request:
    options = ("TYPE", "FLOAT32", "DIM", DIMENSIONS, "DISTANCE_METRIC", "COSINE")
    return ("FT.CREATE", name, "SCHEMA", "vector", "VECTOR", algorithm, len(options), *options)


def knn(index: str, vector: bytes, options: str = "") -> Request:
    return (
        "FT.SEARCH",
        index,
        f"*=>[KNN 10 @vector $v {options}]",
        "NOCONTENT",
        "PARAMS",
        2,
        "v",
        vector,
        "DIALECT",
        2,
    )


def tune(server: Server, queries: Sequence[bytes]) -> tuple[int, float]:
    """The least EF_RUNTIME that reaches RECALL, and its recall. The FLAT index supplies the true neighbours."""

    def neighbours(index: str, options: str = "") -> list[set[str]]:
        replies = map(checked, server.client.pipeline([knn(index, vector, options) for vector in queries]))
        return [set(map(str, reply[1:])) for reply in replies if isinstance(reply, list)]

    truth = neighbours("exact")
    for ef in range(10, 1000, 2):
        found = neighbours("idx", f"EF_RUNTIME {ef}")
        recall = sum(len(a & b) for a, b in zip(truth, found, strict=True)) / sum(map(len, truth))
        if recall >= RECALL:
            return ef, recall
    raise BenchError(f"no EF_RUNTIME reaches a recall of {RECALL}")


def is_built(server: Server, index: str) -> bool:
    info = server.client.call("FT.INFO", index)
    return isinstance(info, list) and info[info.index(b"indexing") + 1] in (0, b"0")


def load(server: Server, writes: Iterable[Request], count: int) -> Sample:
    resident = probes.resident_bytes(server)
    sample = {Metric("HSET", 1, unit="µs"): cpu_us(server, writes, count, batch=256)}
    return sample | {
        Metric("resident memory, bytes each", 0, unit="bytes"): (probes.resident_bytes(server) - resident) / count
    }


def cpu_us(server: Server, requests: Iterable[Request], count: int, batch: int = PIPELINE) -> float:
    before = probes.cpu_seconds(server)
    server.client.fill(requests, batch)
    return (probes.cpu_seconds(server) - before) / count * 1e6
