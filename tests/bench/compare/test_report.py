"""The direction of ratios, medians and ranges, the table."""

import json
import unittest
import xml.etree.ElementTree

from . import plot
from .report import Report, Sample, markdown, ratio, rows

SAMPLES = [
    Sample("produce", "records/s", "kafka", 10_000, 20.0, 3000.0),
    Sample("produce", "records/s", "kafka_synced", 1_000),
    Sample("produce", "records/s", "floe", 20_000, 5.0, 600.0),
    Sample("produce", "records/s", "floe", 40_000, 5.0, 600.0),
    Sample("kill", "ms", "floe", 100),
    Sample("kill", "ms", "kafka", 9_000),
    Sample("failed for Kafka", "s", "floe", 1),
]


def report() -> Report:
    return {
        "rows": rows(SAMPLES),
        "floe_version": "0.1.0",
        "kafka_version": "4.4.0",
        "date": "2026-01-02",
        "machine": "2 processors",
        "rounds": 2,
        "others_percent": [1.0, 2.0, 30.0],
        "records_missing_or_double": {"floe": 0, "kafka": 0},
        "failures": [],
    }


class Ratios(unittest.TestCase):
    def test_above_one_means_that_floe_is_better(self) -> None:
        self.assertEqual(ratio("records/s", 300, 100), 3)
        self.assertEqual(ratio("transactions/s", 300, 100), 3)
        for cost in ("ms", "s", "MB", "s/GB", "% of a core"):
            self.assertEqual(ratio(cost, 100, 300), 3, cost)

    def test_there_is_none_without_both_figures(self) -> None:
        self.assertIsNone(ratio("ms", 100, None))
        self.assertIsNone(ratio("ms", 0, 100))


class Rows(unittest.TestCase):
    def test_a_row_has_medians_ranges_and_ratios(self) -> None:
        row = rows(SAMPLES)[0]
        self.assertEqual((row["workload"], row["floe"], row["kafka"], row["ratio"]), ("produce", 30_000, 10_000, 3))
        self.assertEqual((row["floe_range"], row["kafka_range"]), ([20_000, 40_000], [10_000, 10_000]))
        self.assertEqual((row["kafka_synced"], row["ratio_synced"]), (1_000, 30))
        self.assertEqual(row["cpu_s_per_gb"], {"floe": 5, "kafka": 20, "ratio": 4})
        self.assertEqual(row["memory_mb"], {"floe": 600, "kafka": 3000, "ratio": 5})

    def test_they_keep_the_order_of_the_workloads(self) -> None:
        self.assertEqual([row["workload"] for row in rows(SAMPLES)], ["produce", "kill", "failed for Kafka"])


class Output(unittest.TestCase):
    def test_the_table_has_all_cells(self) -> None:
        lines = markdown(report()).splitlines()
        self.assertEqual(
            lines[2],
            "| produce | records/s | 30,000 (20,000 to 40,000) | 10,000 | **3.00** | 1,000 | 30 | 5 / 20 | 600 / 3,000 |",
        )
        self.assertEqual(lines[3], "| kill | ms | 100 | 9,000 | **90** |  |  |  |  |")
        self.assertEqual(lines[4], "| failed for Kafka | s | 1 | - | - |  |  |  |  |")
        self.assertEqual({line.count("|") for line in lines[:5]}, {10})

    def test_the_caption_tells_what_went_wrong(self) -> None:
        good, bad = report(), report()
        bad["records_missing_or_double"]["kafka"], bad["failures"] = 1234, ["round 1, kafka, idle: no answer"]
        self.assertIn("No record was missing or duplicated.", markdown(good))
        self.assertIn("Other programs used 2 % of the CPU time, and at most 30 %.", markdown(good))
        self.assertIn(
            "**1,234 records of kafka were missing or duplicated.** Failed: round 1, kafka, idle: no answer.", markdown(bad)
        )

    def test_a_report_survives_json(self) -> None:
        self.assertEqual(markdown(json.loads(json.dumps(report()))), markdown(report()))

    def test_the_plot_has_a_bar_for_each_ratio(self) -> None:
        root = xml.etree.ElementTree.fromstring(plot.svg(rows(SAMPLES)))
        bars = [each for each in root.iter("{http://www.w3.org/2000/svg}rect") if each.get("fill") == plot.BETTER]
        self.assertEqual(len(bars), 2)


if __name__ == "__main__":
    unittest.main()
