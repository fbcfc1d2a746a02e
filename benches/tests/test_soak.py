import os
import tempfile
import unittest
from pathlib import Path

from russet_bench.soak.availability import Availability
from russet_bench.soak.load import value_of, verdict
from russet_bench.soak.readings import disk_bytes


class SoakTest(unittest.TestCase):
    def test_wrong_and_outdated_values_are_detected(self):
        value = value_of("key", 7, 100)
        self.assertEqual(verdict("key", value, 7), "correct reads")
        self.assertEqual(verdict("key", value, 8), "stale reads")
        for wrong in (b"", value[:-1], value_of("other", 7, 100)):
            self.assertEqual(verdict("key", wrong, 7), "corrupt reads")

    def test_seconds_with_a_failure_or_without_a_reply_are_unavailable(self):
        availability = Availability(requests_per_second=20)
        availability.record(0.1, 0.2, 10, is_served=True, is_repeated=False)
        availability.record(1.1, 1.2, 10, is_served=True, is_repeated=True)
        # Twenty requests fall due while this batch fails.
        availability.record(1.5, 2.5, 10, is_served=False, is_repeated=True)
        availability.record(2.6, 2.7, 10, is_served=True, is_repeated=False)
        availability.record(4.0, 4.1, 10, is_served=True, is_repeated=False)
        availability.record(5.0, 5.1, 40, is_served=True, is_repeated=False)
        shares = {metric.label: round(share) for metric, share in availability.summary(5).items()}
        self.assertEqual(shares["successful requests (%)"], 80)
        self.assertEqual(shares["successful requests without a retry (%)"], 70)
        self.assertEqual(shares["available seconds (%)"], 40)

    def test_an_unlinked_file_counts_once(self):
        with tempfile.TemporaryFile(buffering=0) as file:
            file.write(os.urandom(1 << 20))
            path = Path(f"/proc/self/fd/{file.fileno()}")
            self.assertEqual(disk_bytes([path, path]) >> 20, 1)
