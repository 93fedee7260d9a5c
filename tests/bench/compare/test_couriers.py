"""The search, the verdicts and the report of scripts/bench couriers. No cluster is started."""

import contextlib
import io
import json
import tempfile
import unittest
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any
from unittest import mock

from .couriers import run
from .couriers.steps import COURIERS_MIN, PRECISION, Limit, Step, most_served, next_couriers
from .steal import ATTEMPTS
from .test_production import started

SERVED = Step(
    couriers=100_000,
    was_cut_short=False,
    p50_ms=20,
    p99_ms=249.9,
    node_cores=1.2,
    client_cores=0.5,
    cores=2,
    stolen_share=0,
    lateness_p99_ms=3,
    was_buffer_full=False,
    positions=1000,
    unwritten=0,
    unread=0,
    repeated=0,
    errors={},
)
OVERLOADED = replace(SERVED, was_cut_short=True, p50_ms=None, p99_ms=None, unwritten=500, unread=1500)


class Verdict(unittest.TestCase):
    def test_a_step_needs_a_p99_below_the_goal(self) -> None:
        self.assertIsNone(SERVED.limit())
        self.assertFalse(replace(SERVED, p99_ms=250).is_served())
        self.assertFalse(OVERLOADED.is_served())

    def test_a_single_failure_spoils_a_step_and_is_not_blamed_on_the_client(self) -> None:
        failures: list[dict[str, Any]] = [{"unwritten": 1}, {"unread": 1}, {"repeated": 1}, {"errors": {"commit": 1}}]
        for failure in failures:
            self.assertIs(replace(SERVED, client_cores=1.5, **failure).limit(), Limit.CLUSTER, failure)

    def test_the_backlog_of_a_step_that_was_cut_short_is_no_failure(self) -> None:
        self.assertEqual(OVERLOADED.failures(), {})

    def test_a_client_with_half_of_the_cores_is_the_limit(self) -> None:
        self.assertIs(replace(OVERLOADED, client_cores=0.99).limit(), Limit.CLUSTER)
        self.assertIs(replace(OVERLOADED, client_cores=1).limit(), Limit.CLIENT)
        self.assertIs(replace(OVERLOADED, client_cores=1, cores=8).limit(), Limit.CLUSTER)

    def test_a_late_client_is_the_limit_unless_it_waited_for_the_cluster(self) -> None:
        late = replace(OVERLOADED, lateness_p99_ms=125)
        self.assertIs(late.limit(), Limit.CLIENT)
        self.assertIs(replace(late, was_buffer_full=True).limit(), Limit.CLUSTER)

    def test_stolen_time_matters_only_if_the_step_fails(self) -> None:
        self.assertIsNone(replace(SERVED, stolen_share=0.5).limit())
        self.assertIs(replace(OVERLOADED, stolen_share=0.11, client_cores=1).limit(), Limit.HOST)


class Search(unittest.TestCase):
    def search(self, capacity: int) -> list[Step]:
        steps: list[Step] = []
        while couriers := next_couriers(steps, 100_000):
            self.assertLess(len(steps), 8, capacity)
            steps.append(replace(SERVED if couriers <= capacity else OVERLOADED, couriers=couriers))
        return steps

    def test_it_doubles_and_then_bisects(self) -> None:
        self.assertEqual([step.couriers for step in self.search(300_000)], [100_000, 200_000, 400_000, 280_000, 330_000])

    def test_it_finds_any_capacity_in_few_steps(self) -> None:
        for capacity in range(COURIERS_MIN, 3_000_000, 997):
            served = most_served(self.search(capacity))
            assert served
            self.assertTrue(served.couriers <= capacity < PRECISION * served.couriers, capacity)

    def test_it_gives_up_at_the_minimum(self) -> None:
        self.assertEqual([step.couriers for step in self.search(0)], [100_000, 25_000, 6200, 1600, 1000])


class Run(unittest.TestCase):
    def measure(self, words: str, outcome: Callable[[str, int], Step]) -> run.CouriersReport:
        """Runs the real rounds. `outcome` takes the place of the load generator, and gets the system and the couriers."""
        options = run.parse(words.split())
        home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        testbed = mock.Mock(systems=options.systems, started=mock.Mock(side_effect=started), home=home, versions=lambda _: {})
        self.topics: set[str] = set()

        def generate(command: Sequence[str], *_limit: float) -> str:
            self.topics ^= {command[command.index("-topic") + 1]}
            if "-delete" in command:
                return ""

            fields = asdict(outcome(testbed.started.call_args.args[0], int(command[command.index("-couriers") + 1])))
            del fields["couriers"]
            return json.dumps(fields)

        with (
            mock.patch("bench.compare.tools.run", generate),
            mock.patch("bench.compare.load_turn.machine"),
            mock.patch("bench.compare.couriers.workloads.machine"),
            contextlib.redirect_stderr(io.StringIO()),
        ):
            return run.measure(testbed, options)

    def test_the_table_has_each_topic_and_names_the_limits(self) -> None:
        def outcome(system: str, couriers: int) -> Step:
            if system == "kafka":
                return OVERLOADED
            return SERVED if couriers <= 400_000 else replace(OVERLOADED, client_cores=1.3)

        report = self.measure("--partitions 100", outcome)

        text = run.markdown(report)
        self.assertIn("| 100 partitions | most served, couriers | 400,000 | 0 | none |", text)
        self.assertIn("| 100 partitions, key index | most served, couriers | 400,000 |  | none |", text)
        self.assertIn("- Floe, 100 partitions, 480,000 couriers: the client was the limit", text)
        self.assertIn("- Kafka, 100 partitions, 1,000 couriers: the cluster was the limit", text)
        self.assertEqual((report["failures"], self.topics), ([], set()))

    def test_a_search_repeats_a_disturbed_failure_a_few_times(self) -> None:
        disturbed = replace(OVERLOADED, stolen_share=0.5)
        outcomes = iter([disturbed, SERVED, *[disturbed] * (3 * ATTEMPTS)])

        report = self.measure("--systems floe --partitions 100 --index off", lambda *_: next(outcomes))

        self.assertEqual(report["table"]["rows"][0]["systems"]["floe"]["values"], [100_000])
        self.assertEqual(list(outcomes), [])
        self.assertIn("120,000 couriers: the host stole", report["limits"][0])

    def test_a_fixed_load_alternates_and_compares_the_medians(self) -> None:
        latencies = iter([10, 40, 60, 30, 20, 50])

        words = "--couriers 5 --systems floe --baseline-bin x --partitions 1000 --index on"
        report = self.measure(words, lambda *_: replace(SERVED, p50_ms=next(latencies)))

        self.assertIn("| 5 couriers, 1,000 partitions, key index | p50, ms | 20 ±50% | 50 ±20% (**0.40×**) |", run.markdown(report))

    def test_an_unread_position_fails_the_run_even_if_its_round_is_discarded(self) -> None:
        outcomes = iter([replace(SERVED, unread=2, stolen_share=0.5), SERVED])

        report = self.measure("--couriers 5 --rounds 1 --systems floe --partitions 1 --index off", lambda *_: next(outcomes))

        self.assertIn("2 × never read", report["failures"][0])

    def test_invalid_choices_exit_with_2(self) -> None:
        for words in ("--systems nats", "--systems baseline", "--systems kafka --index on", "--start 5", "--couriers 0"):
            with self.assertRaises(SystemExit) as end, contextlib.redirect_stderr(io.StringIO()):
                run.parse(words.split())
            self.assertEqual(end.exception.code, 2, words)
