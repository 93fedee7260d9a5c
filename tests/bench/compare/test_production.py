"""The production and traffic tables, the baseline, and what survives a failure. No cluster is started."""

import contextlib
import io
import json
import socket
import tempfile
import threading
import time
import unittest
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from launcher import free_base_port

from . import generator, install, run, traffic
from .distant import RELAY_OFFSET, relayed
from .load_rounds import LoadRounds
from .options import PLANS, chosen, chosen_load, parse
from .production import PRODUCTION_WORKLOADS
from .report import Sample, markdown, rows
from .rounds import Comparison
from .test_load import load, measured, result
from .test_report import SAMPLES
from .test_report import report as java_report
from .turn import Findings


@contextlib.contextmanager
def started(system: str, *_network: object) -> Iterator[mock.Mock]:
    cluster = mock.Mock(processes=lambda: {1: 1, 2: 2, 3: 3}, directory=Path())
    cluster.name = system
    yield cluster


class Tables(unittest.TestCase):
    def test_each_runs_alone(self) -> None:
        for table in PLANS:
            options = parse(["--table", table])
            self.assertEqual([other for other in PLANS if chosen_load(options, other)], [table])
            self.assertEqual(chosen(options), [])

    def test_the_page_has_the_marks_of_each(self) -> None:
        for table in PLANS:
            page = (Path(__file__).parents[3] / run.PAGES[table]).read_text()
            self.assertEqual([page.count(mark) for mark in run.MARKS[table]], [1, 1], table)

    def test_kafka_warms_up_longer_and_sets_the_fixed_rate(self) -> None:
        others = "sent retried records_per_s cpu_us_per_record paced_cpu_us_per_record compilers_cores clients_cores p50_ms p99_ms"
        output = json.dumps({**dict.fromkeys(others.split(), 0), "fixed_rate": 500, "missing": 2, "doubled": 1})
        findings = Findings()
        testbed = mock.Mock(systems=["floe", "kafka"], started_apart=started)

        with (
            mock.patch("bench.compare.tools.Tools.program", return_value=output) as program,
            mock.patch("bench.compare.production.machine", stolen_share=lambda *_: 0),
            contextlib.redirect_stderr(io.StringIO()),
        ):
            LoadRounds(testbed, PRODUCTION_WORKLOADS, 10, findings, warm=30).run(1, lambda: None)

        self.assertEqual([call.args[2:5] for call in program.call_args_list], [(90, 10, 0), (30, 10, 500)])
        self.assertEqual(findings.records_missing_or_double, {"kafka": 3, "floe": 3})

    def test_a_cost_is_divided_by_its_reference(self) -> None:
        attempt = mock.Mock()
        attempt.load.side_effect = [result(cpu_us_per_batch=cost) for cost in (100, 120, None, 470, 90)]
        self.assertEqual([one.value for one in traffic.codecs(attempt)], [100, 1.2, None, 4.7, 0.9])

    def test_generators_that_share_a_topic_are_checked_together(self) -> None:
        for appended, wrong in ((17, 3), (20, 0), (22, 0), (26, 4)):
            one = result(topic="t", records_appended=appended, records_acknowledged=10, records_in_doubt=1, records_surplus=9)
            self.assertEqual(generator.missing_or_double([one, one]), wrong)


class Baseline(unittest.TestCase):
    def test_it_can_skip_workloads(self) -> None:
        with mock.patch("bench.compare.options.floe_version"):
            options = parse(["--only", "codecs", "backfill", "--baseline-bin", "x", "--baseline-skip", "codecs"])
        self.assertEqual([one.systems for one in chosen_load(options, "traffic")], [["floe"], ["floe", "baseline"]])

    def test_it_is_printed_but_not_published(self) -> None:
        report = java_report()
        report["rows"] = rows([*SAMPLES, Sample("kill", "ms", "baseline", 300)])
        report["traffic"] = load([measured("floe", 1000), measured("baseline", 500)], ["floe", "baseline"])
        report["versions"] = report["traffic"]["versions"] = {"floe": "2", "baseline": "1"}
        report["failures"] = ["round 1, baseline, codecs: slow", "round 1, floe, idle: gone"]

        with tempfile.TemporaryDirectory() as root:
            pages = {Path(root, run.PAGES["traffic"]): run.MARKS["traffic"], Path(root, run.RESULTS_PAGE): run.JAVA_MARKS}
            for page, marks in pages.items():
                page.parent.mkdir(parents=True, exist_ok=True)
                page.write_text("\n".join(marks))
            run.write_docs(Path(root), report)
            published = "".join(page.read_text() for page in pages)

        self.assertNotIn("baseline", published)
        self.assertIn("floe, idle: gone", published)
        self.assertEqual(markdown(report).count("| baseline |"), 2)


class Failures(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.redirect_stderr(io.StringIO()))

    def test_the_workloads_after_the_loss_of_a_node_get_a_new_cluster(self) -> None:
        broken = contextlib.nullcontext(mock.Mock(processes=lambda: {1: 1}))
        testbed = mock.Mock(systems=["floe"], started=mock.Mock(side_effect=[broken, started("floe")]))
        measuring = LoadRounds(testbed, chosen_load(parse(["--only", "single-12", "couriers"])), 1, Findings())

        with mock.patch("bench.compare.generator.run", return_value=result()), mock.patch("bench.compare.load_turn.machine"):
            measuring.run(1, lambda: None)

        self.assertEqual([one.key for one in measuring.measurements], ["single-12"])
        self.assertEqual(len(measuring.findings.failures), 1)

    def test_a_system_that_does_not_start_ends_only_its_own_turn(self) -> None:
        with mock.patch("bench.compare.rounds.Testbed") as testbed:
            testbed().cluster.side_effect = OSError("full")
            comparison = Comparison(Path(), mock.MagicMock(), parse(["--quick"]))

        with mock.patch.multiple(comparison, save=mock.DEFAULT, _check_requirements=mock.DEFAULT):
            comparison.run()

        self.assertEqual(comparison.findings.failures, ["round 1, kafka, start: full", "round 1, floe, start: full"])


@unittest.skipUnless(Path("/usr/bin/setpriv").exists(), "the relay runs only on Linux")
class Relay(unittest.TestCase):
    def test_it_delays_both_directions_and_delivers_everything_before_the_end(self) -> None:
        binary = install.relay(Path(self.enterContext(tempfile.TemporaryDirectory())))
        port = free_base_port()
        listener = self.enterContext(socket.create_server(("127.0.0.1", port)))
        self.enterContext(relayed(binary, 40, [port]))
        near = self.enterContext(socket.create_connection(("127.0.0.1", port + RELAY_OFFSET)))
        far = self.enterContext(listener.accept()[0])
        message = bytes(range(251)) * 4000

        for sender, receiver in ((near, far), (far, near)):
            began = time.monotonic()
            sender.sendall(message)
            sender.shutdown(socket.SHUT_WR)

            receiver.settimeout(60)
            with receiver.makefile("rb") as stream:
                self.assertEqual(stream.read(), message)
            self.assertGreaterEqual(time.monotonic() - began, 0.02)

    def test_it_limits_a_flow(self) -> None:
        binary = install.relay(Path(self.enterContext(tempfile.TemporaryDirectory())))
        port = free_base_port()
        listener = self.enterContext(socket.create_server(("127.0.0.1", port)))
        self.enterContext(relayed(binary, 0, [port], flow_mb_per_s=5))
        near = self.enterContext(socket.create_connection(("127.0.0.1", port + RELAY_OFFSET)))
        far = self.enterContext(listener.accept()[0])
        far.settimeout(60)
        message = bytes(range(250)) * 4000

        began = time.monotonic()
        sender = threading.Thread(target=near.sendall, args=(message,))
        sender.start()
        with far.makefile("rb") as stream:
            self.assertEqual(stream.read(len(message)), message)
        sender.join()

        self.assertGreaterEqual(time.monotonic() - began, 0.2)
