import contextlib
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from russet_bench import ROOT
from russet_bench.client import ReplyError
from russet_bench.commands import misses
from russet_bench.launcher import Program


class MissesTest(unittest.TestCase):
    def test_only_refused_writes_are_retried(self):
        client = mock.Mock()
        client.pipeline.side_effect = [[b"OK", ReplyError("OOM")], [b"OK"]]
        misses.write_all(client, [("SET", "a", 1), ("SET", "b", 2)])
        client.pipeline.assert_called_with([("SET", "b", 2)])

    def test_the_limit_is_corrected_until_resident_memory_meets_the_target(self):
        def launch(_, settings):
            return contextlib.nullcontext(int(settings[-1]))

        def replay(maxmemory, *_):
            return {misses.RESIDENT: 1.3 * maxmemory / 1e6}

        with mock.patch.multiple(misses, launch=launch, replay=replay):
            sample = misses.measure_at(100_000_000, Program("a", "a"), "allkeys-lru", mock.Mock(), mock.Mock())
        self.assertAlmostEqual(sample[misses.RESIDENT], 100, places=3)

    def test_a_trace_that_reads_each_key_twice_misses_half(self):
        with tempfile.TemporaryDirectory() as directory:
            trace = Path(directory, "twice")
            trace.write_text("".join(f"{read // 2} 0\n" for read in range(2000)))
            command = [ROOT / "scripts/bench", "misses", os.environ["RUSSET_TEST_BINARY"], "--traces", trace]
            command += ["--policies=allkeys-lru", "--megabytes=16", "--copies=2", "--reads=1536", "--rounds=1"]
            result = subprocess.run(command, capture_output=True, text=True, check=True)
        self.assertIn("| twice: misses (%) | 50.0 ", result.stdout)
