import contextlib
import io
import unittest

from russet_bench.launcher import Program
from russet_bench.report import Metric, Report, comparison, paired_comparison, percentile

TIME, RATE = Metric("time", 0), Metric("rate", higher_is_better=True)
LOW, MIDDLE, HIGH = range(8, 13), range(18, 23), range(38, 43)


class ReportTest(unittest.TestCase):
    def test_the_ratio_is_to_the_best_other_server(self):
        self.assertEqual(comparison(TIME, [LOW, HIGH, MIDDLE]), "0.50")
        self.assertEqual(comparison(RATE, [LOW, HIGH, MIDDLE]), "0.25")

    def test_overlapping_ranges_give_no_ratio(self):
        self.assertEqual(comparison(TIME, [LOW, range(12, 17)]), "within noise")
        self.assertEqual(comparison(TIME, [LOW, MIDDLE, [9, *HIGH]]), "within noise")

    def test_missing_results_give_no_ratio(self):
        self.assertEqual(comparison(TIME, [LOW, HIGH[:4]]), "too few rounds")
        self.assertEqual(comparison(TIME, [LOW, []]), "n/a")
        self.assertEqual(comparison(TIME, [LOW, [0] * 5]), "n/a")

    def test_servers_alternate_and_the_report_gives_method_and_spread(self):
        report, values = Report("Title.\n\nThe method.", [Program("a", "a"), Program("b", "b")], 5), iter(range(10))
        with contextlib.redirect_stderr(io.StringIO()):
            report.measure(lambda _: {TIME: next(values)}, "case")
        self.assertIn("## Title\n\nThe method.\n", str(report))
        self.assertIn("| case: time | 4 (0 to 8) | 5 (1 to 9) | within noise |\n", str(report))

    def test_paired_ratios_cancel_the_speed_of_each_round(self):
        columns = [[9, 18, 27, 36, 40], [10, 20, 30, 50, 60], [11, 22, 33, 40, 50]]
        self.assertEqual(paired_comparison(TIME, columns), "0.90 (0.80 to 0.90)")
        self.assertEqual(paired_comparison(TIME, [[1], [2]]), "too few rounds")

    def test_percentiles(self):
        self.assertEqual([percentile([3, 1, 2], rank) for rank in (0, 50, 100)], [1, 2, 3])
