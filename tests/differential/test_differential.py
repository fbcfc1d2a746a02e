"""The parts of the differential test whose failure would let every seed pass: its counting and its verdict."""

import unittest
from collections import Counter

from russet_differential import verdict
from russet_differential.connection import Connection, Subscription
from russet_differential.counts import ClientCounts, Outcome, ServerCounts
from russet_differential.scenario import KINDS, Scenario
from russet_differential.state import OPERATIONS, POLICIES


class Counting(unittest.TestCase):
    def test_replies_are_counted_however_the_stream_is_split(self) -> None:
        stream = b"+OK\r\n*3\r\n:1\r\n*0\r\n-OOM full\r\n$-1\r\n*-1\r\n$6\r\n\r\n-x\r\n\r\n"
        for size in range(1, len(stream)):
            counts = ClientCounts()
            connection = Connection(counts)
            feed(connection, stream[:-1], size)
            self.assertEqual(counts.replies, 4)
            connection.data_received(stream[-1:])
            self.assertEqual((counts.replies, connection.integers, counts.errors), (5, 1, {"OOM": 1}))

    def test_messages_are_counted_however_the_stream_is_split(self) -> None:
        stream = b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n" * 3
        for size in range(1, len(stream)):
            subscription = Subscription(ClientCounts(), [b"message"])
            feed(subscription, stream, size)
            self.assertEqual(subscription.occurrences, {b"message": 3})


class Verdict(unittest.TestCase):
    def test_a_harm_is_found_only_on_the_side_of_russet(self) -> None:
        healthy = Outcome({"Pool": ClientCounts(share=100, locks=50)}, ServerCounts(keys=1000))
        for harmed in (
            Outcome({"Pool": ClientCounts(lost=Counter(writes=1))}),
            Outcome({"Pool": ClientCounts(errors=Counter(OOM=1))}),
            Outcome({"Pool": ClientCounts(share=49)}),
            Outcome({"Pool": ClientCounts(share=100, rounds_waited=10)}),
            Outcome({"Pool": ClientCounts(locks=50, evicted_locks=12)}),
            Outcome(healthy.clients, ServerCounts(keys=900, evicted_keys=100)),
            Outcome(healthy.clients, ServerCounts(container_mb=100, peak_mb=101)),
            Outcome(healthy.clients, ServerCounts(replica_excess_mb=16)),
        ):
            self.assertEqual(len(verdict.compare(harmed, healthy)), 1, harmed)
            self.assertFalse(verdict.compare(healthy, harmed) | verdict.compare(harmed, harmed), harmed)

    def test_impatient_clients_excuse_a_discarded_read_but_no_lost_write(self) -> None:
        losses = {"Impatient": Counter(writes=1), "HalfClosing": Counter(replies=1)}
        russet = Outcome({name: ClientCounts(lost=lost) for name, lost in losses.items()})
        reference = Outcome({name: ClientCounts() for name in losses})
        self.assertEqual(verdict.describe(verdict.compare(russet, reference)), "Impatient: lost writes")


class Seeds(unittest.TestCase):
    def test_seeds_are_repeatable_and_reach_every_client_policy_and_operation(self) -> None:
        scenarios = list(map(Scenario.draw, range(300)))
        self.assertEqual(scenarios, list(map(Scenario.draw, range(300))))
        self.assertEqual({type(client) for scenario in scenarios for client in scenario.clients}, set(KINDS))
        self.assertEqual({scenario.state.policy for scenario in scenarios}, set(POLICIES))
        self.assertEqual({scenario.state.operation for scenario in scenarios}, {"none", *OPERATIONS})


def feed(connection: Connection, stream: bytes, size: int) -> None:
    for start in range(0, len(stream), size):
        connection.data_received(stream[start : start + size])
