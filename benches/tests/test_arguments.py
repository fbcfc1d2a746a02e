import contextlib
import io
import unittest

from russet_bench.__main__ import COMMANDS, parse_arguments

DOCUMENTED = [
    "--scale 0.5 --cases GET;SET --only speed --all --record --commit c --together --program p",
    "always --server a=p --server b=q --clients 5 --reads 9 --dir d --pin --preload l",
    "backup --binary p --megabytes 9",
    "caching --clients 9 --scale 0.5 --program p --redis r",
    "capacity --megabytes 64 --shapes sessions,tags --program p",
    "compression --cases keys,cpu --data json,random --sizes 300,10000 --scale 0.5 --program p",
    "container --cases keys,shift --megabytes 256 --share 75 --program p",
    "copy --source q --binary p --megabytes 9 --restricted",
    "defrag --binary p --megabytes 9 --kind hash --load --option hz=9",
    "full-cluster --server a=p --server b=q --megabytes 24 --rate 4000 --seed 2",
    "full-sync --server a=p --keys 9 --readers 2 --tune hz 9 --preload l",
    "handshakes --count 9 --group P-256 --program p",
    "hits a=p b=q --policies allkeys-lru --shapes zipf,once --requests 1000 --traces t --sizes 5 20 --checks cpu",
    "http-endpoint --binary p --keys 9 --clients 9",
    "invalidator --program p --postgres d --debezium j --rows 100 --large-rows 9",
    "io-threads --threads 8 --load-threads 4 --requests 1000 --program p --also q",
    "json --binary p --module m --redis r --preload l --scale 0.5",
    "large-commands a=p b=q --elements 9 --pin --preload l",
    "large-node --gigabytes 0.5 --value 10000 --steps save,restart --program p",
    "large-values a=p b=q --megabytes 9 --types string,hash --compressible --preload l",
    "layout --server a=p --shards 2 --keys 1000 --value 200 --requests 100 --rate 9 --preload l",
    "many-nodes --nodes 6 --kill 1 --timeout 900 --idle 0 --writers 2 p q",
    "misses a=p b=q --dragonfly d --traces t u --policies allkeys-lru --copies 4 --reads 9 --megabytes 512",
    "move --other q --binary p --megabytes 9 --writers 2 --preload l",
    "overload --cases users,tls --seconds 1 --read-us 50 --threads 2 --program p --also q --alone",
    "pauses --keys 9 --events save,connections --program p --also b=q",
    "peak-memory --megabytes 64 --median 1000 --rate 500 --buffer-limits default --timeout 9 --program p",
    "proxy --scale 0.5 --program p --redis r --twemproxy t",
    "purge --program p --keys 9",
    "queues a=p --jobs 9 --workers 2 --concurrency 2 --preload l",
    "rebalance a=p b=q --megabytes 9 --cli c",
    "reference --cases small,bgsave --scale 0.1 --program p",
    "relay --scale 0.5 --idle 9 --program p --haproxy h",
    "relay-faults --binary p --redis r --faults kill,relay",
    "saves --server a=p --keys 9 --elements 9 --shapes keys,list --pin --preload l --dragonfly d",
    "scaling a=p b=q --elements 1000 --all",
    "search --binary p --module m --redis r --preload l --scale 0.5",
    "sentinel-failover --program p --down-after 1000",
    "sketches --binary p --module m --redis r --preload l --scale 0.5",
    "slot-moves --moves 2 --rate 2000 --keys 9 p q",
    "slow-link --binary p --redis r --keys 9 --cases restore,cpu",
    "soak a=p b=q --seconds 9 --event-seconds 3 --rate 9 --megabytes 9 --output d",
    "squeezes a=p --seeds 1-3,7 --megabytes 64 --share 75",
    "stalls --binary p --keys 9 --realtime",
    "strings --sizes 200,1000000 --scale 0.5 --program p --also b=q",
    "sync-replication --seconds 1 --program p --valkey v",
    "timeseries --binary p --module m --redis r --preload l --scale 0.5",
    "values --threads 2 --sizes 10,512 --scale 0.5 --program p",
    "vectors a=p --dims 8,16 --elements 99 --quantizations Q8 --port 0",
    "zone-loss --binary p --valkey v --shards 3 6 --modes sync --logs d",
]


class ArgumentsTest(unittest.TestCase):
    def test_documented_commands_parse_and_default_to_at_least_five_rounds(self):
        for line, module in zip(DOCUMENTED, COMMANDS.values(), strict=True):
            with self.subTest(line):
                args = parse_arguments(line.split())
                self.assertIs(args.run, module.run)
                # A soak is one long run, and squeezes vary the seed instead.
                if args.benchmark not in ("soak", "squeezes"):
                    self.assertGreaterEqual(args.rounds, 5)

    def test_malformed_arguments_are_rejected(self):
        for line in ("unknown", "--rounds 0", "--scale nan", "saves --shapes tree", "slot-moves p --rate 10"):
            with self.subTest(line), self.assertRaises(SystemExit), contextlib.redirect_stderr(io.StringIO()):
                parse_arguments(line.split())
