import contextlib
import datetime
import io
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from russet_bench import results
from russet_bench.__main__ import parse_arguments
from russet_bench.launcher import Program
from russet_bench.report import Metric, Report

TIME, RATE = Metric("duration (ms)", 1), Metric("GET: 1,000 requests/s", 0)


class RecordTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = Path(directory.name, "results.tsv")

    def publish(self, command: str, rows: dict[Metric, list[list[float]]], *, is_paired: bool = False) -> None:
        report = Report("Title", [Program("a", "a"), Program("b", "b")], 3, is_paired=is_paired)
        for metric, columns in rows.items():
            for column, values in enumerate(columns):
                for value in values:
                    report.add(column, {metric: value})
        with (
            mock.patch.object(results, "PATH", self.path),
            mock.patch("sys.argv", ["bench", *command.split()]),
            contextlib.redirect_stdout(io.StringIO()),
        ):
            report.publish(parse_arguments(command.split()))

    def test_nothing_is_written_without_the_option(self) -> None:
        self.publish("saves", {TIME: [[1], [2]]})
        self.assertFalse(self.path.exists())

    def test_a_row_has_the_figures_and_their_origin(self) -> None:
        self.publish("saves --record --commit abc --server a=/opt/bin/a", {TIME: [[1500, 1000, 4000], []]})
        (row,) = results.read(self.path)
        self.assertEqual(row[:9], ("saves", TIME.label, "a", "1500.0", "1000.0", "4000.0", "ms", "3", "abc"))
        self.assertLessEqual(datetime.date.fromisoformat(row.date), datetime.date.today())
        self.assertRegex(row.conditions, r"^\d+ cores of .*; steal time \d+\.\d %$")
        self.assertEqual(row.command, "scripts/bench saves --record --commit abc --server a=a")

    def test_the_unit_is_explicit_or_ends_the_label(self) -> None:
        metrics = [Metric("GET", unit="µs"), RATE, Metric("peak memory / baseline")]
        self.publish("saves --record", {metric: [[1]] for metric in metrics})
        self.assertEqual([row.unit for row in results.read(self.path)], ["µs", "1,000 requests/s", ""])

    def test_a_rerun_replaces_its_cases_for_all_servers(self) -> None:
        self.publish("saves --record", {TIME: [[1], [2]], RATE: [[3]]})
        self.publish("always --record", {TIME: [[4]]})
        self.publish("saves --record", {TIME: [[5]]})
        self.assertEqual(
            [row[:4] for row in results.read(self.path)],
            [("always", TIME.label, "a", "4.0"), ("saves", RATE.label, "a", "3"), ("saves", TIME.label, "a", "5.0")],
        )

    def test_a_paired_report_records_its_ratios(self) -> None:
        self.publish("values --record", {TIME: [[1, 6, 9], [2, 8, 10]]}, is_paired=True)
        self.assertEqual(results.read(self.path)[-1][2:7], ("paired ratio", "0.75", "0.50", "0.90", "ratio"))

    def test_a_second_build_has_no_part_in_the_ratio(self) -> None:
        programs = [Program("a", "a"), Program("also", "b", is_rival=False), Program("rival", "c")]
        report = Report("Title", programs, 5, is_paired=True)
        for column, value in [*enumerate((2, 1, 4))] * 5:
            report.add(column, {TIME: value})
        self.assertIn("| 0.50 (0.50 to 0.50) |", str(report))
