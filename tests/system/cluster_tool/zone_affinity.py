"""Checks that valkey-glide with zone affinity reads each shard only from its replica in the client's zone.

The argument is the first of the cluster's consecutive ports.
"""

import asyncio
import sys

import redis
from glide import (
    AdvancedGlideClusterClientConfiguration,
    GlideClusterClient,
    GlideClusterClientConfiguration,
    NodeAddress,
    ReadFrom,
)

HOST = "127.0.0.1"
FIRST_PORT = int(sys.argv[1])
TIMEOUT_MS = 60_000
READ_COUNT = 100
# A key of each shard, and the zones of the shard's nodes, master first.
SHARDS = {"b": "abc", "c": "bca", "a": "cb"}
NODES = [redis.Redis(HOST, FIRST_PORT + index) for index in range(sum(map(len, SHARDS.values())))]


async def count_reads(zone: str, key: str) -> list[int]:
    """Reads the key from a client in the zone. Returns how many of the reads each node has served."""
    configuration = GlideClusterClientConfiguration(
        [NodeAddress(HOST, FIRST_PORT)],
        read_from=ReadFrom.AZ_AFFINITY,
        client_az=zone,
        request_timeout=TIMEOUT_MS,
        advanced_config=AdvancedGlideClusterClientConfiguration(connection_timeout=TIMEOUT_MS),
    )
    client = await GlideClusterClient.create(configuration)
    for node in NODES:
        node.config_resetstat()
    for _ in range(READ_COUNT):
        await client.get(key)
    await client.close()
    return [node.info("commandstats").get("cmdstat_get", {}).get("calls", 0) for node in NODES]


async def wait_for_replicas() -> None:
    """CLUSTER SLOTS lists a replica only once it is known to have data."""
    cluster = redis.RedisCluster(HOST, FIRST_PORT)
    for key in SHARDS:
        cluster.set(key, "value")
    for node in NODES:
        while sum(len(entry[2:]) for entry in node.execute_command("CLUSTER", "SLOTS")) < len(NODES):
            await asyncio.sleep(0.1)


async def main() -> None:
    await asyncio.wait_for(wait_for_replicas(), TIMEOUT_MS / 1000)
    master = 0
    local_count = 0
    for key, zones in SHARDS.items():
        for zone in "abc":
            reads = await count_reads(zone, key)
            assert sum(reads) == READ_COUNT, (zone, key, reads)
            if zone in zones[1:]:
                assert reads[master + zones.index(zone)] == READ_COUNT, (zone, key, reads)
                local_count += 1
        master += len(zones)
    print(f"verified {local_count} replicas")


asyncio.run(main())
