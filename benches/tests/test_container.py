import contextlib
import io
import os
import unittest
from unittest import mock

from russet_bench import BenchError
from russet_bench.commands import container
from russet_bench.commands.container import Container, Trial
from russet_bench.launcher import Program

RUSSET = Program("Russet", os.environ["RUSSET_TEST_BINARY"])


def fit_keys(peak_of_share):
    """The key count, share and peak of a server that holds 1,000 keys per percent."""

    def save_and_sync(_, size):
        return Trial(1000 * size.share, peak_of_share(size.share), commands_per_second=5000)

    with mock.patch.object(container, "save_and_sync", save_and_sync), contextlib.redirect_stderr(io.StringIO()):
        return list(container.fit_keys(RUSSET, Container(1024, 85)).values())[:3]


class SearchTest(unittest.TestCase):
    def test_a_safe_share_is_kept(self):
        self.assertEqual(fit_keys(lambda share: 97), [85_000, 85, 97])

    def test_a_proportional_peak_gives_the_highest_safe_share(self):
        self.assertEqual(fit_keys(lambda share: 2 * share), [48_000, 48, 96])

    def test_the_search_continues_while_a_fixed_overhead_keeps_the_peak_unsafe(self):
        self.assertEqual(fit_keys(lambda share: share + 50), [47_000, 47, 97])

    def test_a_server_that_never_fits_is_an_error(self):
        with self.assertRaisesRegex(BenchError, "no maxmemory"):
            fit_keys(lambda share: 98)


class TrialTest(unittest.TestCase):
    def test_a_trial_counts_the_keys_and_the_peak_of_a_full_cache(self):
        size = Container(megabytes=128, share=10)
        trial = container.save_and_sync(RUSSET, size)
        self.assertLess(size.maxmemory / 2000, trial.key_count)
        self.assertLess(trial.key_count, size.maxmemory / 1000)
        self.assertLess(size.share, trial.peak_percent)
