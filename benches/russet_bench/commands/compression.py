"""Value compression: keys, misses, CPU time and peak memory.

The cases are `keys` (in a full cache), `misses` and `cpu` (of cache-aside under Zipf 0.99), and `peak` (RSS during a
restart and a full sync). `misses` and `cpu` include `keys`, from which they derive their key space. Only `cpu` is
repeated for `--rounds`. The first run downloads two Debian 12 packages to target/bench-corpora.
"""

import itertools
import random
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from tempfile import TemporaryDirectory

from .. import BenchError, corpora, options, probes
from ..client import HOST, Client, Reply, checked
from ..launcher import IMMEDIATE_SYNC, Program, Server, connect, launch, wait_until
from ..report import Metric, Report, Sample, labelled
from .compare import build, reference_servers

CAPACITY = """Value compression: keys and misses.
The values are records of Debian's package index (`json`; divided between fields for 300 B), fragments of Python's
documentation (`html`), pickled entries of Princeton's WordNet (`pickle`), and random bytes. Each corpus has tens of
megabytes of distinct values in random order, which repeat under other keys once it is exhausted. Servers have
`allkeys-lru` and, above their idle memory, 16 MiB for 300 B, 32 MiB for 1 KB and 64 MiB for 10 KB. Writes come in
bursts, after each of which compression catches up. Keys are counted once their number is steady and half as many have
been evicted. The rival is the reference server with the most keys. For misses, a client reads ten times that many keys
under Zipf 0.99 and writes back each miss. Each cache starts with the keys that exact LRU would hold, and two thirds of
the lookups are warm-up. The servers receive the same lookups in lockstep, slowly enough that an unread key survives
about three ticks of the rival's LRU clock. Every value that is read is verified.
"""
CPU_TIME = """Value compression: CPU time.
The cache-aside load under Zipf 0.99 comes from 50 connections: the client writes to all, then reads from all. The time
per lookup includes the SET after a miss, of which the server that holds more keys has fewer. The two servers have equal
memory, and alternate every 800 lookups.
"""
PEAK_MEMORY = """Value compression: restart and full sync.
The master has `maxmemory 100mb` and is full. The peak RSS (VmHWM) of a server that starts from its RDB file, and that
of a new replica, are divided by the master's RSS before it saves. All three have the same directives.
"""

CASES = ["keys", "misses", "cpu", "peak"]
COMPRESSING, PLAIN = "Russet", "Russet, compression off"
PEAK_MAXMEMORY = 100 << 20
ZIPF_EXPONENT = 0.99
# Multiples of the number of keys that the rival holds.
KEY_SPACE, WARM_UP_LOOKUPS, COUNTED_LOOKUPS, LOOKUPS_PER_SECOND = 10, 10, 5, 1.5
CONNECTIONS, TURN_LOOKUPS = 50, 800
TURNS_BY_DEPTH = {1: 8, 16: 12}
# Small enough that client buffers displace few keys.
BATCH_BYTES = 100_000

KEY = b"$14\r\nkey:%010d\r\n"
GET = b"*2\r\n$3\r\nGET\r\n" + KEY
SET = b"*3\r\n$3\r\nSET\r\n" + KEY + b"$%d\r\n%s\r\n"


@dataclass(frozen=True)
class Size:
    label: str
    cache_bytes: int
    peak_corpus: str


SIZES = {
    "300": Size("300 B", 16 << 20, "pickle"),
    "1000": Size("1 KB", 32 << 20, "html"),
    "10000": Size("10 KB", 64 << 20, "json"),
}


class Dataset:
    """Maps key numbers to the values of a corpus."""

    def __init__(self, corpus: str, size: str) -> None:
        self._values = corpora.load(corpus, int(size))
        self.label = f"{corpus} {SIZES[size].label}"
        self.mean_length = sum(map(len, self._values)) / len(self._values)
        self.batch_size = BATCH_BYTES // int(size)

    def write(self, client: Client, keys: Sequence[int]) -> None:
        for batch in batches(keys, self.batch_size):
            client.send(self.encode_writes(batch))
            read_replies(client, len(batch))

    def read(self, client: Client, keys: Sequence[int]) -> list[int]:
        """Returns the missing keys."""
        client.send(b"*%d\r\n$4\r\nMGET\r\n" % (len(keys) + 1) + KEY * len(keys) % tuple(keys))
        if not isinstance(replies := checked(client.read()), list):
            raise BenchError(f"expected an array in reply to MGET, got {replies!r}")
        return self.verify(keys, replies)

    def encode_writes(self, keys: Sequence[int]) -> bytes:
        values, count = self._values, len(self._values)
        return b"".join([SET % (key, len(value := values[key % count]), value) for key in keys])

    def verify(self, keys: Sequence[int], replies: Sequence[Reply]) -> list[int]:
        """Returns the missing keys."""
        values, count = self._values, len(self._values)
        missing = [key for key, reply in zip(keys, replies, strict=True) if reply != values[key % count]]
        if len(missing) != replies.count(None):
            raise BenchError(f"{self.label}: a value differs from the one that was written")
        return missing


class Zipf:
    def __init__(self, key_count: int) -> None:
        self._keys, self._rng = range(key_count), random.Random(5)
        weights = [(key + 1) ** -ZIPF_EXPONENT for key in self._keys]
        self._cumulative = list(itertools.accumulate(weights))
        # Under independent lookups, a key's idle time is exponentially distributed.
        self.least_recent_first = sorted(self._keys, key=lambda key: -self._rng.expovariate(weights[key]))

    def draw(self, count: int) -> list[int]:
        return self._rng.choices(self._keys, cum_weights=self._cumulative, k=count)


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    for option, names in (("--cases", CASES), ("--sizes", list(SIZES))):
        parser.add_argument(option, type=options.subset_of(names), default=names, help=f"of {','.join(names)}")
    names = [*corpora.REAL, corpora.RANDOM]
    parser.add_argument(
        "--data", type=options.subset_of(names), help=f"of {','.join(names)} (default: all; for `peak`, one per size)"
    )
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the memory and the lookups")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")


def run(args: Namespace) -> None:
    path = args.program or build()
    programs = [Program(COMPRESSING, path), Program(PLAIN, path), *reference_servers(include_older=False)]
    capacity = Report(CAPACITY, programs, 1)
    cpu = Report(CPU_TIME, programs[:2], args.rounds, is_paired=True)
    peak = Report(PEAK_MEMORY, programs[:1], 1)
    if set(args.cases) != {"peak"}:
        for size, corpus in itertools.product(args.sizes, args.data or [*corpora.REAL, corpora.RANDOM]):
            measure_cache(args, programs, corpus, size, capacity, cpu)
        capacity.publish(args)
    if "cpu" in args.cases:
        cpu.publish(args)
    if "peak" in args.cases:
        for size in args.sizes:
            for corpus in args.data or [SIZES[size].peak_corpus]:
                dataset = Dataset(corpus, size)
                print(f"{dataset.label}: restart and full sync", file=sys.stderr)
                sample = measure_peak(programs[0], dataset, int(PEAK_MAXMEMORY * args.scale))
                peak.add(0, labelled(dataset.label, sample))
        peak.publish(args)


def measure_cache(
    args: Namespace, programs: Sequence[Program], corpus: str, size: str, capacity: Report, cpu: Report
) -> None:
    """`programs` begins with Russet with compression and without."""
    dataset, cache_bytes = Dataset(corpus, size), int(SIZES[size].cache_bytes * args.scale)

    def add(column: int, metric: Metric, value: float) -> None:
        capacity.add(column, labelled(dataset.label, {metric: value}))

    print(f"{dataset.label}: keys", file=sys.stderr)
    add(0, Metric("mean length (bytes)", 0), dataset.mean_length)
    counts = []
    for column, program in enumerate(programs):
        with empty_cache(program, cache_bytes) as server:
            fill(server, dataset, evicted_share=0.5)
            counts.append(server.client.integer("DBSIZE"))
            add(column, Metric("keys", 0, higher_is_better=True), counts[-1])
            add(column, Metric("RSS (MB)", 1), probes.resident_bytes(server) / 1e6)
    rival = max(range(2, len(programs)), key=counts.__getitem__)
    add(0, Metric("keys / rival's", higher_is_better=True), counts[0] / counts[rival])

    counts_misses = "misses" in args.cases and corpus != corpora.RANDOM
    if not counts_misses and "cpu" not in args.cases:
        return
    print(f"{dataset.label}: cache-aside", file=sys.stderr)
    zipf, columns = Zipf(KEY_SPACE * counts[rival]), [0, 1, rival] if counts_misses else [0, 1]
    with ExitStack() as stack:
        servers = [stack.enter_context(empty_cache(programs[column], cache_bytes)) for column in columns]
        for column, server in zip(columns, servers, strict=True):
            dataset.write(server.client, zipf.least_recent_first[-counts[column] :])
        rate = LOOKUPS_PER_SECOND * counts[rival]
        # Incompressible values have no hot set that must return to plain.
        warm_up = 1 if corpus == corpora.RANDOM else WARM_UP_LOOKUPS
        replay(servers, dataset, zipf, warm_up * counts[rival], rate)
        if counts_misses:
            ratios = replay(servers, dataset, zipf, COUNTED_LOOKUPS * counts[rival], rate)
            for column, server, ratio in zip(columns, servers, ratios, strict=True):
                add(column, Metric("keys under Zipf", 0, higher_is_better=True), server.client.integer("DBSIZE"))
                add(column, Metric("misses (%)", 1), 100 * ratio)
            add(0, Metric("misses / rival's"), ratios[0] / ratios[-1])
        if "cpu" in args.cases:
            measure_cpu(cpu, servers[:2], dataset, zipf, args.scale)


def replay(servers: Sequence[Server], dataset: Dataset, zipf: Zipf, lookups: int, rate_max: float) -> list[float]:
    """Runs the same cache-aside lookups on all servers, and returns their miss ratios."""
    misses, start = [0] * len(servers), time.monotonic()
    for first in range(0, lookups, dataset.batch_size):
        if (delay := start + first / rate_max - time.monotonic()) > 0:
            time.sleep(delay)
        keys = zipf.draw(min(dataset.batch_size, lookups - first))
        for index, server in enumerate(servers):
            missing = dataset.read(server.client, keys)
            dataset.write(server.client, missing)
            misses[index] += len(missing)
    return [count / lookups for count in misses]


def measure_cpu(report: Report, servers: Sequence[Server], dataset: Dataset, zipf: Zipf, scale: float) -> None:
    clocks = {
        Metric("main thread (µs)"): probes.main_thread_cpu_seconds,
        Metric("all threads (µs)"): probes.cpu_seconds,
    }
    with ExitStack() as stack:
        pools = [[stack.enter_context(connect(server.port)) for _ in range(CONNECTIONS)] for server in servers]

        def alternate(turns: int, depth: int) -> None:
            for _ in range(turns):
                keys = zipf.draw(TURN_LOOKUPS)
                for clients, batch in itertools.product(pools, batches(keys, CONNECTIONS * depth)):
                    look_up(clients, dataset, batches(batch, depth))
                pools.reverse()

        for depth, unscaled_turns in TURNS_BY_DEPTH.items():
            label, turns = f"{dataset.label}, pipeline {depth}", max(2, int(unscaled_turns * scale))
            # A warm-up, in which the connections allocate their buffers.
            alternate(2, depth)
            for _ in report.rounds(label):
                # The clocks span the round, so that work which a server defers into the other's turn is counted.
                starts = [{metric: clock(server) for metric, clock in clocks.items()} for server in servers]
                alternate(turns, depth)
                for column, server in enumerate(servers):
                    for metric, clock in clocks.items():
                        seconds = clock(server) - starts[column][metric]
                        report.add(column, labelled(label, {metric: 1e6 * seconds / (turns * TURN_LOOKUPS)}))


def look_up(clients: Sequence[Client], dataset: Dataset, pipelines: Sequence[Sequence[int]]) -> None:
    """Each connection reads its keys, then writes back its misses."""
    reads = list(zip(clients, pipelines, strict=True))
    for client, request in [(client, GET * len(keys) % tuple(keys)) for client, keys in reads]:
        client.send(request)
    writes = [(client, dataset.verify(keys, read_replies(client, len(keys)))) for client, keys in reads]
    for client, request in [(client, dataset.encode_writes(keys)) for client, keys in writes if keys]:
        client.send(request)
    for client, keys in writes:
        read_replies(client, len(keys))


def measure_peak(program: Program, dataset: Dataset, maxmemory: int) -> Sample:
    common = [*directives(program), "--maxmemory", str(maxmemory), *IMMEDIATE_SYNC]
    with TemporaryDirectory(prefix="russet-bench-") as shared, launch(program, [*common, "--dir", shared]) as master:
        written = fill(master, dataset, evicted_share=0.05)
        resident, key_count = probes.resident_bytes(master), master.client.integer("DBSIZE")

        def inspect(server: Server, start: float) -> Sample:
            seconds = time.monotonic() - start
            wait_for_compression(server)
            sample = {
                Metric("peak RSS / master's"): probes.peak_resident_bytes(server) / resident,
                Metric("keys / master's", 3, higher_is_better=True): server.client.integer("DBSIZE") / key_count,
                Metric("duration (s)", 1): seconds,
            }
            verify_sample(server, dataset, written)
            return sample

        sample = {Metric("master's RSS (MB)", 1): resident / 1e6}
        master.client.call("SAVE")
        start = time.monotonic()
        with launch(program, [*common, "--dir", shared]) as restarted:
            wait_until("the RDB file to load", lambda: restarted.client.info("persistence")["loading"] == "0")
            sample |= labelled("restart", inspect(restarted, start))
        with launch(program, common) as replica:
            start = time.monotonic()
            replica.client.call("REPLICAOF", HOST, master.port)
            wait_until("the full sync", lambda: probes.replication_lag(master, replica) <= 0)
            return sample | labelled("full sync", inspect(replica, start))


@contextmanager
def empty_cache(program: Program, cache_bytes: int) -> Iterator[Server]:
    with launch(program, directives(program)) as server:
        server.client.call("CONFIG", "SET", "maxmemory", probes.used_memory(server) + cache_bytes)
        yield server


def directives(program: Program) -> list[str]:
    return [
        "--maxmemory-policy",
        "allkeys-lru",
        *(["--value-compression", "yes"] if program.name == COMPRESSING else []),
    ]


def fill(server: Server, dataset: Dataset, evicted_share: float) -> int:
    """Writes until the key count is steady and at least that share of it was evicted. Returns the keys written."""
    written = key_count = previous_count = 0
    while written <= (1 + evicted_share) * key_count or key_count > 1.01 * previous_count:
        step = max(20 * dataset.batch_size, key_count // 5)
        dataset.write(server.client, range(written, written + step))
        written += step
        # Without pauses, the whole cache could be written before the first dictionary is trained.
        wait_for_compression(server)
        previous_count, key_count = key_count, server.client.integer("DBSIZE")
    verify_sample(server, dataset, written)
    return written


def wait_for_compression(server: Server) -> None:
    def is_idle() -> bool:
        memory = server.client.info("memory")
        return all(memory.get(f"compression_{field}", "0") == "0" for field in ("pending_bytes", "scan_in_progress"))

    wait_until("compression to catch up", is_idle)


def verify_sample(server: Server, dataset: Dataset, written: int) -> None:
    keys = range(0, written, max(1, written // 200))
    if sum(len(dataset.read(server.client, [key])) for key in keys) == len(keys):
        raise BenchError(f"{dataset.label}: the server has none of the sampled keys")


def read_replies(client: Client, count: int) -> list[Reply]:
    return [checked(client.read()) for _ in range(count)]


def batches(keys: Sequence[int], size: int) -> list[Sequence[int]]:
    return [keys[first : first + size] for first in range(0, len(keys), size)]
