"""Random TS.* sessions on Russet and on a Redis that loads RedisTimeSeries 1.12 or later.

Every reply must be equal, apart from the last digits of computed numbers and the TS.INFO fields in `UNCOMPARED`.
Several times in a session, each server loads the other's RDB file, so that it continues the other's chunks and open
buckets.
"""

import math
import random
from collections.abc import Iterator
from pathlib import Path

from russet_bench.client import Client, Reply, ReplyError
from russet_bench.launcher import Program, launch

ROUNDS, REQUESTS = 4, 150
OPTIONS = ["--enable-debug-command", "yes", "--enable-protected-configs", "yes"]
SOURCES, DESTINATIONS = ["a", "b", "c"], ["d", "e", "f"]
REDUCERS = ["avg", "sum", "min", "max", "range", "count", "std.p", "std.s", "var.p", "var.s"]
AGGREGATORS = [*REDUCERS, "first", "last", "twa"]
POLICIES = ["block", "first", "last", "min", "max", "sum"]
FILTERS = ["x=1", "x=(1,2)", "x=(1,2,3) y=", "y=2 x!=1", "x=(1,2,3) y!=", "y=(1,2) x!=(2,3)", "x!=1"]
# Chunks are split differently, and RedisTimeSeries 1.12 reports no default policy.
UNCOMPARED = (b"memoryUsage", b"chunkCount", b"duplicatePolicy")


class Session:
    """Generates the requests of one seed."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.start = self.now = self.random.choice([1, 1000, 1_700_000_000_000])
        # Expired samples stay until their chunk is removed, and a deletion can uncover them.
        self.has_retention = self.random.random() < 0.25

    def pick(self, *choices: object) -> str:
        return str(self.random.choice(choices))

    def maybe(self, text: str, probability: float = 0.3) -> str:
        return f" {text}" if self.random.random() < probability else ""

    def past(self) -> int:
        return max(1, self.now - self.random.randrange(self.random.choice([10, 100, 1500])))

    def next_time(self) -> int:
        self.now += self.random.choice([0, 0, 0, 0, 1, 1, 1, 1, 2, 9])
        return self.now

    def sample(self) -> str:
        # RedisTimeSeries 1.12 misses that a destination has a new last sample if a late sample fills a recent, empty
        # bucket. Late samples are therefore duplicates, or old. It can also lose a chunk that starts at time 0.
        time = self.next_time() if self.random.random() < 0.85 else max(1, self.past() - 500)
        value = self.pick(7, self.random.randint(-9, 99), self.random.randint(0, 999) / 8, self.random.random())
        return f"{self.pick(*SOURCES)} {time} {value}"

    def options(self) -> str:
        return (
            self.maybe(f"RETENTION {self.pick(50, 400)}", 0.6 * self.has_retention)
            + self.maybe(f"CHUNK_SIZE {self.pick(48, 128)}", 0.7 * (not self.has_retention))
            + self.maybe("ENCODING UNCOMPRESSED")
            + self.maybe(f"DUPLICATE_POLICY {self.pick(*POLICIES)}", 0.7)
            + self.maybe("IGNORE 5 20", 0.2)
            + self.labels()
        )

    def labels(self) -> str:
        return f" LABELS x {self.pick(1, 2, 3)}" + self.maybe(f"y {self.pick(1, 2)}", 0.6)

    def range(self, is_reverse: bool) -> str:
        low, high = sorted([self.past(), self.past()])
        text = f"{self.pick(low, low, '-')} {self.pick(high + 1, '+')}"
        aggregator, bucket = self.pick(*AGGREGATORS), self.pick(1, 7, 20, 300)
        if aggregator != "twa":
            text += self.maybe("FILTER_BY_TS " + " ".join(str(self.past() + 1) for _ in range(30)), 0.1)
            text += self.maybe("FILTER_BY_VALUE 1 60", 0.15)
        text += self.maybe(f"COUNT {self.pick(1, 3, 20)}")
        aggregation = self.maybe(f"ALIGN {self.pick('-', '+', 3, 1234)}") + f" AGGREGATION {aggregator} {bucket}"
        # It omits an empty `twa` bucket if the reported times are shifted.
        aggregation += self.maybe(f"BUCKETTIMESTAMP {self.pick('-', '+', '~')}", 0.3 * (aggregator != "twa"))
        # RedisTimeSeries 1.12 can hang or crash on EMPTY in reverse, and with `twa` and ALIGN.
        aggregation += self.maybe(
            "EMPTY", 0.4 * (not is_reverse and (aggregator != "twa" or "ALIGN" not in aggregation))
        )
        aggregation = self.maybe(aggregation, 0.7)
        # It loses all rows of LATEST with an aggregation in reverse, and does not interpolate towards the open bucket.
        has_latest = not aggregation or not (is_reverse or aggregator == "twa")
        return text + self.maybe("LATEST", 0.3 * has_latest) + aggregation

    def rule(self) -> str:
        keys = f"{self.pick(*SOURCES)} {self.pick(*DESTINATIONS)}"
        return f"TS.CREATERULE {keys} AGGREGATION {self.pick(*AGGREGATORS)} {self.pick(10, 100)}" + self.maybe("3")

    def setup(self) -> Iterator[str]:
        yield from (f"TS.CREATE {key}{self.options()}" for key in SOURCES)
        yield from (f"TS.CREATE {key}{self.labels()}" for key in DESTINATIONS)
        yield from (self.rule() for _ in range(5))

    def request(self) -> str:
        source, key = self.pick(*SOURCES), self.pick(*SOURCES, *DESTINATIONS)
        shown, filters = self.pick("", "WITHLABELS", "SELECTED_LABELS y z"), self.pick(*FILTERS)
        group = self.maybe(f"GROUPBY {self.pick('x', 'y')} REDUCE {self.pick(*REDUCERS)}", 0.5)
        low, reverse = self.past(), self.pick("", "REV")
        # RedisTimeSeries 1.12 can crash on a deletion that reaches the last buckets of a rule.
        old, may_delete = low - 400, low - 400 >= self.start and not self.has_retention
        weighted = {
            f"TS.ADD {self.sample()}" + self.maybe(f"ON_DUPLICATE {self.pick(*POLICIES)}"): 30,
            f"TS.MADD {self.sample()} {self.sample()} {self.sample()}": 10,
            f"TS.{self.pick('INCRBY', 'DECRBY')} {source} 2.5 TIMESTAMP {self.pick(low, self.now)}": 5,
            f"TS.DEL {source} {max(0, old - self.random.choice([0, 20, 200]))} {old}": 2 * may_delete,
            f"TS.ALTER {key} DUPLICATE_POLICY {self.pick(*POLICIES)}" + self.maybe(self.labels()): 1,
            f"TS.{reverse}RANGE {key} {self.range(bool(reverse))}": 25,
            f"TS.M{reverse}RANGE {self.range(bool(reverse))} {shown} FILTER {filters}{group}": 8,
            f"TS.GET {key}" + self.maybe("LATEST", 0.6): 4,
            f"TS.MGET{self.maybe('LATEST')} {shown} FILTER {filters}": 2,
            f"TS.QUERYINDEX {filters}": 1,
            f"TS.INFO {key}": 3,
        }
        return self.random.choices(list(weighted), list(weighted.values()))[0]


def check(russet: Program, reference: Program, module: Path, seeds: list[int]) -> bool:
    """Prints the first difference of each seed."""
    failed = 0
    with launch(russet, OPTIONS) as ours:
        for seed in seeds:
            try:
                with launch(reference, [*OPTIONS, "--loadmodule", str(module.resolve())]) as real:
                    difference = run(Session(seed), [ours.client, real.client])
            except OSError as error:
                ours.client.call("PING")
                difference = f"no verdict, because the reference failed: {error}"
            if difference:
                failed += 1
                print(f"seed {seed}: {difference}\n", flush=True)
    print(f"{len(seeds) - failed} of {len(seeds)} seeds passed")
    return not failed


def run(session: Session, clients: list[Client]) -> str | None:
    contents = [f"TS.{query}" for key in SOURCES + DESTINATIONS for query in (f"INFO {key}", f"RANGE {key} - + LATEST")]
    requests = ["FLUSHALL", *session.setup()]
    for _ in range(ROUNDS):
        requests += [*(session.request() for _ in range(REQUESTS)), *contents]
        if difference := compare(clients, requests):
            return difference
        exchange_files(clients)
        requests = list(contents)
    return compare(clients, requests)


def compare(clients: list[Client], requests: list[str]) -> str | None:
    replies = [client.pipeline([request.split() for request in requests]) for client in clients]
    for request, ours, real in zip(requests, *replies, strict=True):
        if not is_equal(ours, real):
            return f"{request}\n  Russet: {ours!r}\n  Redis:  {real!r}"
    return None


def exchange_files(clients: list[Client]) -> None:
    paths = []
    for client in clients:
        client.call("SAVE")
        setting = client.call("CONFIG", "GET", "dir")
        assert isinstance(setting, list)
        assert isinstance(setting[1], bytes)
        paths.append(Path(setting[1].decode(), "dump.rdb"))
    files = [path.read_bytes() for path in paths]
    for client, path, file in zip(clients, paths, reversed(files), strict=True):
        path.write_bytes(file)
        client.call("DEBUG", "RELOAD", "NOSAVE")


def is_equal(ours: Reply, real: Reply) -> bool:
    if isinstance(ours, list) and isinstance(real, list):
        pairs = zip([None, *real], ours, real, strict=False)
        return len(ours) == len(real) and all(name in UNCOMPARED or is_equal(a, b) for name, a, b in pairs)
    if isinstance(ours, ReplyError) and isinstance(real, ReplyError):
        return str(ours) == str(real)
    if isinstance(ours, bytes) and isinstance(real, bytes) and ours != real:
        try:
            # Short forms must be identical. The last of 17 digits can differ for the same number.
            return (len(real) > 16 or float(ours) != float(real)) and math.isclose(
                float(ours), float(real), rel_tol=1e-9, abs_tol=1e-6
            )
        except ValueError:
            return False
    return ours == real
