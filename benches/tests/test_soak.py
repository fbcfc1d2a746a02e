import os
import tempfile
import unittest
from pathlib import Path

from russet_bench.soak.load import value_of, verdict
from russet_bench.soak.readings import disk_bytes


class SoakTest(unittest.TestCase):
    def test_wrong_and_outdated_values_are_detected(self):
        value = value_of("key", 7, 100)
        self.assertEqual(verdict("key", value, 7), "correct reads")
        self.assertEqual(verdict("key", value, 8), "stale reads")
        for wrong in (b"", value[:-1], value_of("other", 7, 100)):
            self.assertEqual(verdict("key", wrong, 7), "corrupt reads")

    def test_an_unlinked_file_counts_once(self):
        with tempfile.TemporaryFile(buffering=0) as file:
            file.write(os.urandom(1 << 20))
            path = Path(f"/proc/self/fd/{file.fileno()}")
            self.assertEqual(disk_bytes([path, path]) >> 20, 1)
