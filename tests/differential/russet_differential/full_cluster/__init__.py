"""A full cluster of three masters and three replicas serves real client libraries through routine operations.

Each application is a process that receives a host, a port, the number of pages and their size. It prints `ready`,
runs its clients until its standard input is closed, and prints their counts as JSON.
"""

import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from russet_bench import ROOT, BenchError, probes
from russet_bench.client import HOST
from russet_bench.deployment import SHARD_COUNT, Deployment, deploy, is_russet
from russet_bench.launcher import Program

from .. import MB, verdict
from ..counts import ClientCounts, Outcome
from ..search import side_by_side
from ..state import container_bytes

MAXMEMORY = 64 * MB
PAGE_BYTES = 10_000
PAGE_COUNT = SHARD_COUNT * MAXMEMORY // PAGE_BYTES * 3 // 2
OPERATIONS = [Deployment.save, Deployment.add_shard, Deployment.fail_over]
# The time before, between and after the operations.
INTERVAL_SECONDS = 8


def check(russet: Program, reference: Program, confirmations: int) -> bool:
    findings = _compare(russet, reference)
    for _ in range(confirmations):
        if findings:
            print(f"repeating to confirm: {verdict.describe(findings)}", flush=True)
            findings &= _compare(russet, reference)
    print(f"worse on Russet: {verdict.describe(findings)}" if findings else "no client fares worse on Russet")
    return not findings


def _compare(russet: Program, reference: Program) -> set[verdict.Finding]:
    expected, actual = _run(reference), _run(russet)
    print("  cluster", *side_by_side(actual.server, expected.server), sep="\n")
    for name, counts in actual.clients.items():
        print(f"  {name}", *side_by_side(counts, expected.clients[name]), sep="\n")
    if idle := [name for name, counts in expected.clients.items() if not counts.replies]:
        raise BenchError(f"no verdict, because these clients got no reply from the reference: {', '.join(idle)}")
    return verdict.compare(actual, expected)


def _run(program: Program) -> Outcome:
    options = ["--maxmemory", str(MAXMEMORY), "--maxmemory-policy", "allkeys-lru", "--save", "3600 1"]
    options += ["--notify-keyspace-events", "Kg"]
    if is_russet(program):
        options += ["--process-memory-limit", str(container_bytes(MAXMEMORY))]
    outcome = Outcome()
    with deploy(program, options) as deployment:
        with ExitStack() as stack:
            python = os.environ.get("RUSSET_TEST_PYTHON", sys.executable)
            # The first application fills the cache.
            for interpreter, script in ((python, "redis_py.py"), ("node", "ioredis.cjs")):
                stack.enter_context(_application(interpreter, script, deployment.nodes[0].port, outcome))
            if not all(map(probes.evicted_keys, deployment.masters())):
                raise BenchError(f"a master of {program.name} is not full")
            for operation in OPERATIONS:
                time.sleep(INTERVAL_SECONDS)
                start = time.monotonic()
                operation(deployment)
                print(f"{program.name}, {operation.__name__}: {time.monotonic() - start:.1f} s", file=sys.stderr)
            time.sleep(INTERVAL_SECONDS)
        outcome.server.keys = sum(node.client.integer("DBSIZE") for node in deployment.masters())
        outcome.server.evicted_keys = sum(map(probes.evicted_keys, deployment.nodes))
        outcome.server.peak_mb = max(map(probes.peak_anonymous_bytes, deployment.nodes)) / MB
    if is_russet(program):
        outcome.server.container_mb = container_bytes(MAXMEMORY) / MB
    total = sum(counts.replies for counts in outcome.clients.values())
    for counts in outcome.clients.values():
        counts.share = 100_000 * counts.replies // max(total, 1)
    return outcome


@contextmanager
def _application(interpreter: str, script: str, port: int, outcome: Outcome) -> Iterator[None]:
    path = Path(__file__).with_name(script)
    packages = Path(os.environ.get("RUSSET_TEST_NODE_DIR", ROOT / "target/test-node"), "node_modules")
    command = [interpreter, *map(str, (path, HOST, port, PAGE_COUNT, PAGE_BYTES))]
    environment = {**os.environ, "NODE_PATH": str(packages)}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as process:
        try:
            assert process.stdout
            if process.stdout.readline() != b"ready\n":
                raise BenchError(
                    f"{script} did not start; RUSSET_TEST_PYTHON and RUSSET_TEST_NODE_DIR locate libraries"
                )
            yield
            output, _ = process.communicate(timeout=60)
        finally:
            process.kill()
    if process.returncode != 0:
        raise BenchError(f"{script} exited with status {process.returncode}")
    for name, fields in json.loads(output).items():
        lost, errors = Counter(fields.pop("lost")), Counter(fields.pop("errors"))
        outcome.clients[f"{path.stem} {name}"] = ClientCounts(lost=lost, errors=errors, **fields)
