"""The keys and values with which each command is tried, and the commands that are not tried."""

import fnmatch
import hashlib
import shlex

from .grammar import Argument, Words

KEYS = ("a", "b", "dest")
SCRIPT = "return 1"
SCRIPT_SHA1 = hashlib.sha1(SCRIPT.encode()).hexdigest()
LIBRARY = (
    "#!lua name=lib\nredis.register_function{function_name='f',callback=function() return 1 end,flags={'no-writes'}}"
)
# A string, in the format of DUMP with version 9.
PAYLOAD = b"\x00\xc0\n\t\x00\xbem\x06\x89Z(\x00\n"

# Patterns of names. A command that matches none must have a request that a reference accepts.
NOT_TRIED = {
    "it changes the connection's protocol": "monitor psync sync replconf *subscribe client|reply client|pause quit",
    "it needs a transaction, or opens one": "multi exec discard",
    "it changes the server's role, files or process": "shutdown failover replicaof slaveof save bgsave bgrewriteaof "
    "backup|* debug module|load* module|unload config|rewrite acl|load acl|save script|debug hotkeys|st* trimslots",
    "it needs another server or a running script": "migrate script|kill function|kill wait waitaof",
    "it changes the cluster, or needs another node": "cluster|*slots cluster|*slotsrange cluster|*epoch cluster|meet "
    "cluster|failover cluster|flushslot cluster|forget cluster|migration cluster|replica* cluster|slaves cluster|reset "
    "cluster|setslot cluster|count-failure-reports cluster|cancelslotmigrations",
    "its declaration does not describe its syntax": "vadd",
    "the references lack its module; transcripts cover it": "json.* ft.* bf.* cf.* cms.* topk.* tdigest.* ts.*",
    "transcripts cover it": "acl|*role* acl|digest config|info",
    "only Russet has it": "cache.* cl.throttle client|async-replication _proxy|* _ft.* _ts.*",
    "it takes seconds": "pfselftest",
    "it needs a state that other tests set up": "client|caching client|import-source object|freq latency|graph "
    "function|restore",
}
# The commands of Redis 8.12 and Valkey 9.2, which are tried if a reference has them.
NEWEST = "saddex sexpire* spexpire* sttl spttl spersist bless|* zmove* bzmove bitrangeintarray ph*"

# Each line creates the keys of a group of commands. `{}` stands for `a` and `b` in turn.
FIXTURES = {
    "string": "SET {} 10; EXPIRE a 5000",
    "bitmap": "SET {} foobar",
    "generic": "RPUSH {} 3 1 2 5 4; EXPIRE a 5000",
    "array": "ARSET {} 0 x y 1 2 x",
    "geo": "GEOADD {} 10 50 x 10.01 50 y 10 50.015 z 11 51 w",
    "hash": "HSET {} x 1 y 2 z 3; HEXPIRE a 5000 FIELDS 1 x; HIMPORT PREPARE x x y",
    "hyperloglog": "PFADD {} 1 2 3",
    "list": "RPUSH {} x y z x y z x",
    "pathhash": "PHMSET {} x FIELDS 2 x 1 y 2 xy FIELDS 1 x 3",
    "set": "SADD {} x y z {}",
    "sorted-set": "ZADD {} 0.5 {} 1 x 2 y 3 z",
    "stream": "XADD {} 1-1 f v; XADD {} 2-1 f v; XADD {} 3-1 f v; XADD {} 4-1 f v; XGROUP CREATE {} g 0; "
    "XREADGROUP GROUP g c COUNT 2 STREAMS {} >",
    "scripting": f"SCRIPT LOAD '{SCRIPT}'; FUNCTION LOAD REPLACE {shlex.quote(LIBRARY)}",
    "server": "SET {} 1; ACL SETUSER guest on nopass +@all ~*",
    "connection": "ACL SETUSER guest on nopass +@all ~*",
    "module": "VADD {} VALUES 2 1 2 x",
}

# By `command name` or `name`, either of which may be a pattern. The first match counts.
VALUES = {
    "restore* key": "dest",
    "xgroup|create group": "h",
    "xadd id": "9-1",
    "xsetid last-id": "9-1",
    "xsetid entries-added": "8 9",
    "xread* id": "0",
    "x* start": "-",
    "x* end": "+",
    "z*lex* min": "[x [y",
    "z*lex* max": "[z",
    "vrange start": "-",
    "vrange end": "+",
    "acl|dryrun command": "del",
    "acl|dryrun arg": "a",
    "client|* ip": "192.0.2.1",
    "client|* *flags": "P",
    "client|* *capa": "r",
    "argrep start": "0",
    "config|* parameter": "maxmemory-samples hz",
    "config|set value": "10",
    "command|getkeys* command": "del",
    "pfdebug subcommand": "encoding",
    "bitfield* encoding": "u8 i4",
    "* dest*key": "dest",
    "* destination": "dest",
    "* dst": "dest",
    "* newkey": "dest",
    "* store*key": "dest",
    "* num[kfim][eid]*": "2",
    "* num-members": "2",
    "setbit value": "1",
    "* bit": "1 0",
    "* db": "1 2",
    "* *client-id": "999999 999998",
    "* id": "1-1 2-1",
    "* *-id": "1-1 2-1",
    "* lastid": "3-1 4-1",
    "* group": "g",
    "* consumer": "c d",
    "* min-idle-time": "0",
    "* threshold": "2 3",
    "* cursor": "0",
    "* start": "0 1",
    "* stop": "3 2",
    "* end": "3 2",
    "* min": "1",
    "* max": "3",
    "* offset": "1 0",
    "* lowerbound": "0 5",
    "* upperbound": "11 100",
    "* *-value": "10 11",
    "* *-digest": "0123456789abcdef",
    "* longitude": "10 10.01",
    "* latitude": "50",
    "* seconds": "1000 9000",
    "* unix-time-seconds": "4000000000 4000001000",
    "* unix-time-milliseconds": "4000000000000 4000001000000",
    "* milliseconds": "1000000 9000000",
    "* ttl": "0",
    "* timeout": "0.001",
    "* type": "list",
    "* protover": "2",
    "* *username": "guest",
    "* *addr": "127.0.0.1:1",
    "* sha1": SCRIPT_SHA1,
    "* function": "f",
    "* library-name": "lib",
    "* category": "list",
    "* command": "get",
    "* rule": "on",
    "* metric": "key-count",
    "* slot": "1",
}
# Requests that the declarations cannot express, because a count must match.
FURTHER_REQUESTS = {
    "geosearch": [
        "a BYPOLYGON 3 9.9 49.9 10.1 49.9 10 50.01 ASC WITHDIST",
        "a DESC BYPOLYGON 4 9 49 12 49 12 52 9 52 WITHDIST COUNT 3",
        "a BYPOLYGON 3 0 0 1 1 1 0 BYPOLYGON 5 9 49 12 49 10.005 49.99 10.005 52 9 52 ASC",
    ]
}
WHOLE_VALUES = {"script": SCRIPT.encode(), "function-code": LIBRARY.encode(), "serialized-value": PAYLOAD}
VALUES_BY_TYPE = {"key": "a b", "integer": "2 3", "double": "2 3", "pattern": "* x*", "string": "x y"}


def reason_not_tried(name: str) -> str | None:
    for reason, patterns in NOT_TRIED.items():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns.split()):
            return reason
    return None


def is_newest(name: str) -> bool:
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in NEWEST.split())


def is_safe(request: Words) -> bool:
    """Whether the request leaves its own connection open."""
    return request[:2] != (b"client", b"kill") or b"NO" not in request


def fixture(group: str) -> list[list[str]]:
    lines = FIXTURES.get(group, "").split("; ")
    return [
        shlex.split(text) for line in lines if line for text in dict.fromkeys(line.replace("{}", key) for key in "ab")
    ]


def value(command: str, argument: Argument, nth: int) -> bytes:
    if argument.name in WHOLE_VALUES:
        return WHOLE_VALUES[argument.name]
    matches = [pattern for pattern in VALUES if fnmatch.fnmatchcase(f"{command} {argument.name}", pattern)]
    choices = (VALUES[matches[0]] if matches else VALUES_BY_TYPE.get(argument.type, "2")).split()
    return choices[nth % len(choices)].encode()
