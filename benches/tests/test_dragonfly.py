import unittest
from unittest import mock

from russet_bench import BenchError, dragonfly, workloads
from russet_bench.__main__ import parse_arguments
from russet_bench.client import HOST
from russet_bench.commands import compare
from russet_bench.dragonfly import Dragonfly
from russet_bench.launcher import Program, launch

# `echo` logs its arguments and exits, so the startup error shows the command line.
ECHO = Dragonfly("Dragonfly", "echo")


def interfaces(*names: str):
    return mock.patch("socket.if_nameindex", return_value=list(enumerate(names, 1)))


class DragonflyTest(unittest.TestCase):
    def test_no_option_enables_the_version_check(self):
        with (
            interfaces("lo"),
            self.assertRaisesRegex(BenchError, f"--bind={HOST} .* --version_check=false\n$"),
            launch(ECHO, ["--version_check=true"]),
        ):
            self.fail("the server started")

    def test_it_is_not_started_beside_another_interface(self):
        with (
            interfaces("lo", "eth0"),
            mock.patch("subprocess.Popen") as popen,
            self.assertRaisesRegex(BenchError, "eth0; `unshare --net`"),
            launch(ECHO),
        ):
            self.fail("the server started")
        popen.assert_not_called()

    def test_only_the_option_enters_a_network_namespace(self):
        with mock.patch("russet_bench.cluster.enter_network_namespace", side_effect=SystemExit):
            self.assertEqual(dragonfly.prepare(parse_arguments(["saves"])), [])
            with self.assertRaises(SystemExit):
                dragonfly.prepare(parse_arguments(["saves", "--dragonfly", "echo"]))

    def test_a_case_that_it_cannot_run_has_no_figure(self):
        cases = {"evict": workloads.Case("", 1, suits_dragonfly=False)}
        args = parse_arguments(["--together", "--rounds", "1", "--dragonfly", "echo"])
        result = dict.fromkeys(["cpu_us", "rps", "p50_latency_ms", "p99_latency_ms"], 2)
        with mock.patch.object(compare, "run_group", lambda group, _: [result] * len(group)):
            (report,) = compare.measure_speed([Program("a", "a"), ECHO], cases, args)
        self.assertIn("| evict | 2.00 (2.00 to 2.00) | n/a |", str(report))

    def test_ascii_and_random_shapes_differ_only_in_their_alphabet(self):
        text = workloads.SHAPES["key with 50 to 2000 bytes of ASCII"]
        binary = workloads.SHAPES["key with 50 to 2000 random bytes"]
        for index in range(100):
            self.assertTrue(text.request(index)[2].isascii())
            self.assertFalse(binary.request(index)[2].isascii())
            self.assertEqual(len(text.request(index)[2]), len(binary.request(index)[2]))
