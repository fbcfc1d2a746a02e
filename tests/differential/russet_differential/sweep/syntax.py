"""Checks that Russet accepts every generated request that a reference accepts, with the same reply and effect."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import cache, partial
from typing import TypeAlias

from russet_bench.client import HOST, Client, Reply, ReplyError, encode
from russet_bench.launcher import IMMEDIATE_SYNC, Program, Server, free_port, launch, wait_until

from . import grammar, samples
from .grammar import Declaration, Words

OPTIONS = ["--enable-debug-command", "yes", "--databases", "4", *IMMEDIATE_SYNC]
BUS_PROTECTION = "cluster-bus-port-protected-mode"
BATCH_SIZE = 200
FINDINGS_SHOWN = 4
# The replies of these groups describe the server, so only their success is compared.
ADMINISTRATIVE_GROUPS = {"server", "connection", "cluster", "scripting", "module"}
RANDOM = {"randomkey", "spop", "srandmember", "hrandfield", "zrandmember", "dump", "pttl", "hpttl", "pexpiretime"}
VARYING = RANDOM | {"expiretime", "hexpiretime", "hpexpiretime", "scan", "xpending", "xinfo|stream", "xinfo|consumers"}
UNORDERED = {"keys", "smembers", "sunion", "sinter", "sdiff"}

# The reply, and the state afterwards.
Outcome: TypeAlias = tuple[Reply, list[Reply]]


def check(russet: Program, references: Sequence[Program], released: Program | None) -> bool:
    """Prints each finding, and returns whether there was none. `released` replicates Russet meanwhile."""
    findings, totals = 0, Counter[str]()
    for is_cluster in (False, True):
        with ExitStack() as stack:
            options = [*OPTIONS, "--cluster-enabled", "yes" if is_cluster else "no"]
            servers = [stack.enter_context(_launch(program, options)) for program in (russet, *references)]
            replica = stack.enter_context(launch(released, OPTIONS)) if released and not is_cluster else None
            if replica:
                replica.client.call("REPLICAOF", HOST, servers[0].port)
                wait_until("the replica", partial(_is_in_sync, servers[0]))
            for line in _sweep([server.client for server in servers], is_cluster, totals):
                findings += 1
                print(line, flush=True)
            if replica:
                wait_until("the replica", partial(_is_in_sync, servers[0]))
                if replica.client.info("stats")["unexpected_error_replies"] != "0":
                    findings += 1
                    print(f"{released} refused replicated commands: {replica.client.info('errorstats')}")
    print(", ".join(f"{count} {what}" for what, count in totals.items()))
    return not findings


def _launch(program: Program, options: Sequence[str]) -> AbstractContextManager[Server]:
    with launch(program) as probe:
        # Redis 8.12 does not start with an unauthenticated bus, and older servers lack the directive.
        is_protected = bool(probe.client.call("CONFIG", "GET", BUS_PROTECTION))
    bus = ["--cluster-port", str(free_port()), *([f"--{BUS_PROTECTION}", "no"] if is_protected else [])]
    return launch(program, [*options, *bus])


def _is_in_sync(master: Server) -> bool:
    return master.client.info("replication")["connected_slaves"] == "1" and master.client.call("WAIT", 1, 100) == 1


def _sweep(clients: Sequence[Client], is_cluster: bool, totals: Counter[str]) -> Iterator[str]:
    tables = [grammar.declarations(client) for client in clients]
    if is_cluster:
        for client in clients:
            client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(
            "the clusters", lambda: all(one.fields("CLUSTER", "INFO")["cluster_state"] == "ok" for one in clients)
        )
    for name in sorted({name for table in tables for name in table}):
        declared = [table[name] for table in tables if name in table]
        if (declared[0].group == "cluster") != is_cluster:
            continue
        if samples.reason_not_tried(name):
            totals["commands listed as not tried"] += 1
        elif any(name in table for table in tables[1:]):
            totals["commands tried"] += 1
            yield from _try_command(clients, name, declared, totals)
        elif samples.is_newest(name):
            totals["commands newer than the references"] += 1
        else:
            yield f"{name}: no reference has this command, and it is not listed as not tried"


def _try_command(
    clients: Sequence[Client], name: str, declared: Sequence[Declaration], totals: Counter[str]
) -> Iterator[str]:
    prefix, sample = (tuple(name.encode().split(b"|")), cache(partial(samples.value, name)))
    group = declared[0].group
    generated = [grammar.requests(arguments, sample) for arguments in dict.fromkeys(one.arguments for one in declared)]
    generated.append(tuple(line.encode().split()) for line in samples.FURTHER_REQUESTS.get(name, []))
    requests = [*filter(samples.is_safe, dict.fromkeys(prefix + words for some in generated for words in some))]
    accepted, findings = 0, []
    for start in range(0, len(requests), BATCH_SIZE):
        batch = requests[start : start + BATCH_SIZE]
        for request, own, *others in zip(batch, *_run(clients, group, batch), strict=True):
            expected = [outcome for outcome in others if not isinstance(outcome[0], ReplyError)]
            accepted += bool(expected)
            compared = partial(_comparable, name, group, request)
            if expected and (isinstance(own[0], ReplyError) or compared(own) not in map(compared, expected)):
                findings.append(f"{b' '.join(request)!r}\n    Russet: {own!r:.200}\n    others: {others!r:.400}")
    totals.update({"requests": len(requests), "accepted by a reference": accepted, "findings": len(findings)})
    if not accepted:
        yield f"{name}: no reference accepts any request; correct its samples, or list it in NOT_TRIED"
    if findings:
        yield f"{name}: {len(findings)} of {accepted} requests differ"
        yield from (f"  {finding}" for finding in sorted(findings, key=lambda text: text.index("\n"))[:FINDINGS_SHOWN])


def _run(clients: Sequence[Client], group: str, requests: Sequence[Words]) -> list[list[Outcome]]:
    """Runs each request on new keys. The servers work concurrently."""
    reset = [["RESET"]] if group in ADMINISTRATIVE_GROUPS else []
    before = [*reset, ["FLUSHALL", "ASYNC"], *samples.fixture(group)]
    # Valkey's digest of a hash with expiring fields differs from Redis's.
    digest = ["HMGET", "a", "x", "y", "z"] if group == "hash" else ["DEBUG", "DIGEST"]
    after: list[Sequence[str]] = [digest, *(["TTL", key] for key in samples.KEYS)]
    after += {"hash": [["HTTL", "a", "FIELDS", "2", "x", "y"]], "stream": [["XPENDING", "a", "g"]]}.get(group, [])
    head, tail = (b"".join(map(encode, part)) for part in (before, after))
    encoded = b"".join(head + encode(request) + tail for request in requests)
    for client in clients:
        client.send(encoded)
    replies = [[[client.read() for _ in range(len(before) + 1 + len(after))] for _ in requests] for client in clients]
    return [[(one[len(before)], one[len(before) + 1 :]) for one in server] for server in replies]


def _comparable(name: str, group: str, request: Words, outcome: Outcome) -> object:
    reply, state = outcome
    has_new_id = name == "xadd" and b"*" in request
    if group in ADMINISTRATIVE_GROUPS or name in RANDOM or name.endswith("|help") or has_new_id:
        return None
    if name in UNORDERED and isinstance(reply, list):
        reply = sorted(reply, key=repr)
    # Idle times vary.
    is_varying = name in VARYING or (name == "xreadgroup" and b"CLAIM" in request)
    return None if is_varying else reply, _rounded(state)


def _rounded(reply: Reply) -> object:
    """Rounds TTLs to hundreds of seconds."""
    if isinstance(reply, list):
        return [_rounded(element) for element in reply]
    return round(reply, -2) if isinstance(reply, int) and reply > 100 else repr(reply)
