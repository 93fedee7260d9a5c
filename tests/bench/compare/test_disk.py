"""The table of the slow volumes and the report of the threads. Nothing is mounted or started."""

import os
import signal
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from . import disk_workloads, load_report, run, threads, volumes
from .clusters import Kafka
from .load_report import Figure, Measurement, Requests
from .options import chosen, chosen_load, parse
from .test_load import load, measured, result
from .test_report import report as java_report
from .tools import ToolFailed


class Table(unittest.TestCase):
    def test_it_runs_only_on_request(self) -> None:
        for words in ("", "--quick", "--table load", "--table java", "--only 15k-12"):
            self.assertEqual(chosen_load(parse(words.split()), "disk"), [], words)
        for words, count in (("--table disk", 9), ("--table disk --skip disk-15k-12", 8), ("--only disk-recovery", 1)):
            options = parse(words.split())
            self.assertEqual((len(chosen_load(options, "disk")), chosen_load(options), chosen(options)), (count, [], []))

    def test_written_bytes_are_those_of_one_replica(self) -> None:
        for mb_per_s, slowest, expected in (
            (15, 0.75, [15, 50, 2, 25, 75, 1, 0]),
            (15, 0, [15, 50, 2, 25, 0, 1, 0]),
            (0, None, [0, 0, None, 25, None, 1, 0]),
        ):
            attempt = mock.Mock(volumes={})
            attempt.load.return_value = result(
                mb_per_s=mb_per_s, written_mb_per_s=90, longest_wait_s=25, slowest_share=slowest, elections=1
            )
            self.assertEqual([one.value for one in disk_workloads.flood("")(attempt)], expected)

    def test_device_writes_are_those_of_one_volume(self) -> None:
        attempt = mock.Mock(volumes={})
        attempt.load.return_value = result(mb_per_s=10, writes_per_s=1500)
        figures = {one.unit: one.value for one in disk_workloads.flood("", counts_writes=True)(attempt)}
        self.assertEqual((figures["per s"], figures["per MB"]), (500, 50))

    def recover_in(self, seconds: float) -> list[float | None]:
        volume = mock.Mock(written_mb=mock.Mock(side_effect=[1000, 1300, 1300, 2800]))
        cluster = mock.Mock(Kafka, processes=lambda: {1: 1, 2: 2, 3: 3})
        attempt = mock.Mock(cluster=cluster, volumes={3: volume}, seconds=60)
        attempt.load.side_effect = [result(acknowledged_mb=100), result(acknowledged_mb=900)]
        machine = mock.Mock(stolen_share=lambda *_: 0.2)
        with mock.patch.multiple(disk_workloads, machine=machine, time=mock.DEFAULT) as mocks:
            mocks["time"].monotonic.side_effect = [10, 10 + seconds]
            figures = disk_workloads.recovery(attempt)
        cluster.has_caught_up.assert_called_with(3, 1000)
        return [one.value for one in figures]

    def test_recovery_counts_neither_the_start_nor_a_burst(self) -> None:
        self.assertEqual(self.recover_in(100), [7.5, 25, 2, 20])
        self.assertEqual(self.recover_in(48), [15, 50, 2, 20])

    def test_the_median_does_not_hide_elections(self) -> None:
        rounds = [Measurement("flood", "", "floe", [Figure("elections", "count", n)], Requests()) for n in (0, 4, 0)]
        self.assertIn("| 0 (up to 4) |", load_report.table(load(rounds, ["floe"], 3)))

    def test_it_is_written_between_its_marks(self) -> None:
        report = java_report()
        report["rows"], report["disk"] = [], load([measured("floe", 1000)], ["floe"])
        with tempfile.TemporaryDirectory() as root:
            page = Path(root, run.RESULTS_PAGE)
            page.parent.mkdir(parents=True)
            page.write_text("outdated".join(run.DISK_MARKS))
            run.write_docs(Path(root), report)
            self.assertRegex(page.read_text(), r"(?s)in -->\n\| workload.*a flood.*volume of 30 MB/s.*\n<!-- end")


class Cleanup(unittest.TestCase):
    def setUp(self) -> None:
        self.volumes = [mock.Mock() for _ in range(3)]
        self.enterContext(mock.patch("bench.compare.volumes.Volume", side_effect=self.volumes))

    def assert_all_removed_after(self, error: type[BaseException]) -> None:
        with self.assertRaises(error), volumes.mounted(Path()):
            pass
        self.assertEqual([one.method_calls[-1] for one in self.volumes], [mock.call.remove()] * 3)

    def test_a_failed_creation(self) -> None:
        self.volumes[1].create.side_effect = ToolFailed
        self.assert_all_removed_after(ToolFailed)

    def test_a_failed_removal(self) -> None:
        self.volumes[1].remove.side_effect = [None, ToolFailed]
        self.assert_all_removed_after(ToolFailed)

    def test_repeated_interruptions(self) -> None:
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        self.volumes[1].remove.side_effect = lambda: os.kill(os.getpid(), signal.SIGINT)
        self.assert_all_removed_after(KeyboardInterrupt)


class Memory(unittest.TestCase):
    def test_a_run_removes_only_the_data_of_its_own_directory(self) -> None:
        own, other, memory = (Path(self.enterContext(tempfile.TemporaryDirectory())) for _ in range(3))
        self.enterContext(mock.patch.object(volumes, "MEMORY_FILE_SYSTEM", memory))

        with volumes.in_memory(other) as kept:
            with self.assertRaises(ToolFailed), volumes.in_memory(own) as removed:
                raise ToolFailed
            self.assertEqual((kept[1].exists(), removed[1].exists()), (True, False))
        self.assertEqual(list(memory.iterdir()), [])


class Threads(unittest.TestCase):
    def test_costs_are_those_of_one_node_and_the_busiest_thread_sets_the_limit(self) -> None:
        journal = {"threads": 3, "cores": 0.3, "busiest_cores": 0.2}
        pool = {"threads": 6, "cores": 1.2, "busiest_cores": 0.25}
        rounds = [
            threads.costs(result(mb_per_s=200, requests_per_s=1000, threads=groups))
            for groups in ({"journal": journal}, {"journal": journal, "pool": pool})
        ]
        self.assertEqual(
            threads.markdown(threads.rows("flood", "floe", rounds)).splitlines()[2:4],
            [
                "| flood | Floe | pool | 2 | 2 | 400 | 0.8 | 4,000 |",
                "| flood | Floe | journal | 1 | 0.5 | 100 | 1 | 5,000 |",
            ],
        )
