import os
import socket
import subprocess
import tempfile
import unittest

from russet_bench import ROOT, BenchError, probes
from russet_bench.client import HOST, ReplyError
from russet_bench.launcher import LoadError, Program, free_port, launch
from russet_bench.pinger import pinging

RUSSET = Program("Russet", os.environ["RUSSET_TEST_BINARY"])


class ServerTest(unittest.TestCase):
    def test_the_client_reads_every_reply_type(self):
        with launch(RUSSET) as server:
            requests = [("SET", "k", b"\r\n\xff"), ("MGET", "k", "absent"), ("DECR", "n"), ("LPOP", "absent", 1)]
            self.assertEqual(server.client.pipeline(requests), [b"OK", [b"\r\n\xff", None], -1, None])
            with self.assertRaisesRegex(ReplyError, "WRONGTYPE"):
                server.client.fill([("LPOP", "k"), ("PING",)])
            self.assertEqual(server.client.text("ECHO", "next"), "next")
            with self.assertRaises(ConnectionError):
                server.client.call("SHUTDOWN")

    def test_the_client_reads_no_more_lines_than_requested(self):
        with launch(RUSSET) as server:
            server.client.send(b"PING\r\n" * 10_000 + b"ECHO next\r\n")
            self.assertEqual(server.client.read_lines(10_000), b"+PONG\r\n" * 10_000)
            self.assertEqual(server.client.read(), b"next")

    def test_a_failure_leaves_no_process_or_directory(self):
        with tempfile.TemporaryDirectory() as parent:
            with self.assertRaises(LoadError), launch(RUSSET, parent_directory=parent) as server:
                server.load("-n 1 NOSUCHCOMMAND")
            self.assertIsNotNone(server.process.returncode)
            self.assertEqual(os.listdir(parent), [])

    def test_a_startup_failure_shows_the_log(self):
        with self.assertRaisesRegex(BenchError, "no-such-directive"), launch(RUSSET, ["--no-such-directive", "1"]):
            self.fail("the server started")

    def test_a_port_in_use_is_refused(self):
        with (
            launch(RUSSET) as first,
            self.assertRaisesRegex(BenchError, "not available"),
            launch(RUSSET, port=first.port),
        ):
            self.fail("the server started")

    def test_the_system_does_not_reassign_a_port_before_its_server_starts(self):
        ports = {free_port() for _ in range(200)}
        self.assertEqual(len(ports), 200)
        for _ in range(2000):
            with socket.create_server((HOST, 0)) as other_listener:
                self.assertNotIn(other_listener.getsockname()[1], ports)

    def test_probes_observe_a_load(self):
        with launch(RUSSET) as server, pinging(server) as latency:
            before = probes.cpu_seconds(server)
            self.assertIn("p99_latency_ms", server.load('-c 1 -n 100 RPUSH list {"a":1,"b":2}'))
            self.assertEqual(server.client.integer("LLEN", "list"), 100)
            self.assertGreater(probes.cpu_seconds(server), before)
        self.assertGreater(min(latency.values()), 0)

    def test_the_script_prints_a_report(self):
        options = ["--policies=allkeys-lru", "--shapes=zipf", "--requests=500"]
        command = [ROOT / "scripts/bench", "hits", RUSSET.path, *options]
        result = subprocess.run(command, capture_output=True, text=True, check=True)
        self.assertRegex(result.stdout, r"zipf: hits \(%\) \| ([1-9]\d\.\d) \(\1 to \1\) \|")
