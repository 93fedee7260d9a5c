"""The load generator's table: choice of workloads, discarded rounds, cells and documentation. Nothing is compiled."""

import contextlib
import io
import json
import os
import re
import shutil
import tempfile
import unittest
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import cast
from unittest import mock

from . import load_report, run
from .generator import Result
from .load_report import Figure, LoadReport, Measurement, Requests
from .load_rounds import LoadRounds
from .load_workloads import LOAD_WORKLOADS, schedule
from .options import chosen, chosen_load, parse
from .report import Report, Sample, markdown, rows
from .steal import ATTEMPTS
from .test_report import SAMPLES
from .test_report import report as java_report
from .tools import ToolFailed
from .turn import Findings
from .workloads import WORKLOADS

ROOT = Path(__file__).parents[3]


def result(**changes: object) -> Result:
    return cast(Result, {**dict.fromkeys(Result.__annotations__, 0), "errors": {}, **changes})


def measured(system: str, throughput: float, requests: Requests | None = None) -> Measurement:
    figures = [Figure("throughput", "records/s", throughput), Figure("CPU", "µs/batch", 1e6 / throughput)]
    return Measurement("flood", "a flood", system, figures, requests or Requests(sent=100))


def load(measurements: Sequence[Measurement], systems: Sequence[str], rounds: int = 1) -> LoadReport:
    found = load_report.rows(measurements, {"flood": systems, "never measured": systems})
    return {"rows": found, "versions": {"floe": "9.9"}, "rounds": rounds, "seconds": 4, "discarded": 0, "abandoned": 0}


class Choice(unittest.TestCase):
    def keys(self, *words: str) -> tuple[list[str], list[str]]:
        options = parse(words)
        return [one.key for one in chosen_load(options)], [one.key for one in chosen(options)]

    def test_the_tables_have_distinct_keys(self) -> None:
        self.assertFalse({one.key for one in LOAD_WORKLOADS} & {one.key for one in WORKLOADS})

    def test_each_table_can_run_alone(self) -> None:
        load_keys, java_keys = self.keys()
        self.assertEqual(self.keys("--table", "load"), (load_keys, []))
        self.assertEqual(self.keys("--table", "java"), ([], java_keys))
        self.assertEqual(self.keys("--quick")[0], [])
        self.assertEqual(self.keys("--only", "idle", "couriers"), (["couriers"], ["idle"]))

    def test_systems_and_skip_limit_the_workloads(self) -> None:
        self.assertEqual(self.keys("--systems", "nats"), (["single-12", "couriers"], []))
        self.assertEqual(self.keys("--systems", "nats", "--skip", "couriers"), (["single-12"], []))

    def test_a_variant_runs_only_on_request(self) -> None:
        self.assertEqual([key for key in self.keys("--table", "load")[0] if "spread" in key], ["spread-1000"])
        self.assertEqual(self.keys("--only", "spread-1000-tls"), (["spread-1000-tls"], []))

    def test_a_second_binary_adds_the_baseline(self) -> None:
        self.assertNotIn("baseline", parse([]).systems)
        with mock.patch("bench.compare.options.floe_version"):
            self.assertEqual(parse(["--systems", "floor,floe", "--baseline-bin", "x"]).systems, ["floe", "baseline", "floor"])

    def test_invalid_choices_exit_with_2(self) -> None:
        for words in ("--systems bogus", "--systems baseline", "--baseline-bin /absent", "--systems nats --table java"):
            with self.assertRaises(SystemExit) as end, contextlib.redirect_stderr(io.StringIO()):
                parse(words.split())
            self.assertEqual(end.exception.code, 2, words)

    def test_large_topics_come_last(self) -> None:
        shared, separate = schedule(LOAD_WORKLOADS, "kafka")
        self.assertEqual([one.partitions for one in shared][-5:], [100, 288, 1000, 1000, 1000])
        self.assertEqual(separate, [])

    def test_bulk_writes_and_memory_have_new_clusters(self) -> None:
        _, separate = schedule(chosen_load(parse([])), "floe")
        bulk = ["500k-12", "125k-288", "125k-288-memory", "15k-12", "15k-12-idempotent", "15k-100", "15k-1000"]
        others = ["backlog", "restart-1000", "replica-memory", "connection-memory"]
        self.assertEqual([one.key for one in separate], [*bulk, *others])


class Rounds(unittest.TestCase):
    """The rounds of one workload, with prepared results in place of clusters and the load generator."""

    def run_rounds(self, systems: list[str], rounds: int, results: Sequence[Result | Exception]) -> LoadReport:
        self.findings, self.turns = Findings(), list[str]()

        @contextlib.contextmanager
        def started(system: str) -> Iterator[mock.Mock]:
            self.turns.append(system)
            cluster = mock.Mock(processes=lambda: {1: 1, 2: 2, 3: 3})
            cluster.name = system
            yield cluster

        workloads = [one for one in LOAD_WORKLOADS if one.key == "single-12"]
        measuring = LoadRounds(mock.Mock(systems=systems, started=started), workloads, 1, self.findings)
        with (
            mock.patch("bench.compare.generator.run", side_effect=results),
            mock.patch("bench.compare.load_turn.machine"),
            contextlib.redirect_stderr(io.StringIO()),
        ):
            measuring.run(rounds, lambda: None)
        return measuring.report()

    def test_the_order_of_the_turns_alternates(self) -> None:
        self.run_rounds(["floe", "floor"], 3, [result()] * 6)
        self.assertEqual(self.turns, ["floe", "floor", "floor", "floe", "floe", "floor"])

    def test_a_disturbed_round_is_repeated_but_its_missing_records_count(self) -> None:
        disturbed = result(records_per_s=1, stolen_share=0.11, records_missing=5)
        report = self.run_rounds(["floe"], 1, [disturbed, result(records_per_s=2, stolen_share=0.1)])
        self.assertEqual(report["rows"][0]["systems"]["floe"]["values"], [2])
        self.assertEqual((report["discarded"], report["abandoned"]), (1, 0))
        self.assertEqual(self.findings.records_missing_or_double, {"floe": 5})

    def test_the_repetitions_are_limited(self) -> None:
        report = self.run_rounds(["floe"], 2, [result(stolen_share=0.5)] * ATTEMPTS + [result(records_per_s=2)])
        self.assertEqual((report["discarded"], report["abandoned"]), (ATTEMPTS, 1))
        self.assertIn("| 2 [1 of 2 rounds] |", load_report.table(report))

    def test_a_failure_is_reported_and_the_other_systems_continue(self) -> None:
        report = self.run_rounds(["floe", "floor"], 1, [ToolFailed("no leader"), result(records_per_s=2)])
        self.assertEqual(self.findings.failures, ["round 1, floe, single-12: no leader"])
        self.assertIn("| - [0 of 1 rounds] | 2 |", load_report.table(report))


class Table(unittest.TestCase):
    def test_a_cell_has_the_median_the_spread_and_floes_factor(self) -> None:
        measurements = [measured("kafka", 1000)] * 3 + [measured("floe", value) for value in (3600, 4000, 4400)]
        self.assertEqual(
            load_report.table(load(measurements, ["floe", "kafka"], 3)).splitlines(),
            [
                "| workload | figure | Floe | Kafka | failed requests |",
                "|---|---|---|---|---|",
                "| a flood | throughput, records/s | 4,000 ±10% | 1,000 ±0% (**4.00×**) | none |",
                "|  | CPU, µs/batch | 250 ±10% | 1,000 ±0% (**0.25×**) |  |",
            ],
        )

    def test_failed_and_unanswered_requests_mark_every_row_of_the_workload(self) -> None:
        requests = Requests()
        requests.add(result(requests=2000, failed=30, unanswered=2, errors={"NOT_ENOUGH_REPLICAS": 90}))
        self.assertEqual(requests.errors, Counter({"NOT_ENOUGH_REPLICAS": 90, "no response": 2}))
        lines = load_report.table(load([measured("floe", 1000, requests)], ["floe"])).splitlines()
        self.assertIn("| 1,000 † | † Floe: 32 of 2,000 (NOT_ENOUGH_REPLICAS, no response) |", lines[2])
        self.assertIn("| 1,000 † |", lines[3])

    def test_the_java_table_gains_a_baseline_column(self) -> None:
        report = java_report()
        report["rows"] = rows([*SAMPLES, Sample("kill", "ms", "baseline", 300)])
        self.assertIn("| kill | ms | 100 | 9,000 | **90** |  |  |  |  | 300 | 3.00 |", markdown(report))


class Documentation(unittest.TestCase):
    PAGES = (run.PAGES["load"], run.RESULTS_PAGE)

    def read(self, root: Path) -> str:
        return "".join((root / page).read_text() for page in self.PAGES)

    def write(self, report: Report) -> str:
        """Runs --from with --write on a copy of the real pages, and returns their text."""
        with tempfile.TemporaryDirectory() as name:
            root = Path(name)
            for page in self.PAGES:
                (root / page).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(ROOT / page, root / page)
            (root / "saved.json").write_text(json.dumps(report))
            with (
                mock.patch.dict(os.environ, FLOE_ROOT=name),
                mock.patch("launcher.interruption.listen"),
                contextlib.redirect_stdout(io.StringIO()),
            ):
                self.assertEqual(run.main(["--from", str(root / "saved.json"), "--write"]), 0)
            return self.read(root)

    def test_each_table_is_written_without_changing_the_other(self) -> None:
        before, (start, end) = self.read(ROOT), run.LOAD_MARKS
        report = java_report()
        only_java = self.write(report)
        report["rows"], report["load"] = [], load([measured("floe", 1000)], ["floe"])
        only_load = self.write(report)
        self.assertEqual(only_java.partition(end)[0], before.partition(end)[0])
        self.assertIn("| kill | ms | 100 |", only_java)
        self.assertEqual(only_load.partition(end)[2], before.partition(end)[2])
        self.assertEqual(next(line for line in only_load.partition(start)[2].splitlines() if line.startswith("|")).count("figure"), 1)
        self.assertIn("| a flood |", only_load)

    def test_the_manual_has_the_figures_of_the_full_results(self) -> None:
        manual = (ROOT / "docs/benchmarks.md").read_text()
        rows = [line for line in manual.splitlines() if line.startswith("| ")]
        number = re.compile(r"\d+(?:[,.]\d+)*")

        summarized = set(number.findall("\n".join(rows)))
        published = set(number.findall((ROOT / run.RESULTS_PAGE).read_text()))
        self.assertTrue(summarized)
        self.assertEqual(summarized - published, set())


if __name__ == "__main__":
    unittest.main()
