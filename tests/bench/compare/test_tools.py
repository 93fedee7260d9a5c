"""Reading what Kafka's tools print, and the choice of workloads."""

import contextlib
import io
import unittest

from .options import chosen, chosen_load, parse
from .rounds import steps
from .tools import ToolFailed, parse_leader, parse_offsets, parse_transacted
from .workloads import QUEUE_WORKLOADS


class Parsing(unittest.TestCase):
    def test_offsets_are_summed_over_partitions(self) -> None:
        self.assertEqual(parse_offsets("a:0:5\na:1:7\nb-c:0:1\n"), {"a": 12, "b-c": 1})

    def test_the_result_of_transactions_is_the_last_line(self) -> None:
        line = '{"transactions_per_s": 2.5, "p50_ms": 4.0, "p99_ms": 9.0, "written": 30, "read": 27}'
        said = parse_transacted(f"a warning\n{line}\n")
        self.assertEqual((said.p50_ms, said.written - said.read), (4.0, 3))
        for text in ("", "an exception", "{}"):
            with self.assertRaises(ToolFailed):
                parse_transacted(text)

    def test_a_partition_without_a_leader_is_an_error(self) -> None:
        text = (
            "Topic: t\tTopicId: x\tPartitionCount: 1\n\tTopic: t\tPartition: 0\tLeader: {}\tReplicas: 1,2,3\tIsr: 1,2\n"
        )
        self.assertEqual(parse_leader(text.format(2)), 2)
        with self.assertRaises(ToolFailed):
            parse_leader(text.format("none"))


class Choice(unittest.TestCase):
    def test_quick_measures_no_synced_kafka(self) -> None:
        workloads = chosen(parse(["--quick"]))
        self.assertEqual([one.key for one in workloads], ["produce-12", "produce-100", "produce-1000"])
        self.assertEqual([is_synced for _, is_synced in steps(workloads, True, False)], [False] * 3)

    def test_half_of_kafkas_maximum_needs_that_maximum(self) -> None:
        self.assertEqual([one.key for one in chosen(parse(["--only", "latency-half"]))], ["produce-12", "latency-half"])

    def test_nodes_end_last_and_synced_topics_come_after_the_idle_ones(self) -> None:
        keys = [(one.key, is_synced) for one, is_synced in steps(chosen(parse([])), True, True)]
        self.assertLess(keys.index(("idle", False)), keys.index(("produce-1000", True)))
        self.assertEqual(keys[-1], ("failover", False))

    def test_queues_are_a_table_of_their_own(self) -> None:
        options = parse(["--table", "queues"])
        self.assertEqual((chosen(options), chosen_load(options)), (list(QUEUE_WORKLOADS), []))
        self.assertFalse(set(chosen(parse([]))) & set(QUEUE_WORKLOADS))
        self.assertEqual([one.key for one in chosen(parse(["--only", "queue-slow"]))], ["queue-slow"])

    def test_misuse_is_answered_with_what_to_type(self) -> None:
        for words in (
            ["--only", "bogus"],
            ["--rounds", "0"],
            ["--quick", "--only", "idle"],
            ["--floe-bin", "/absent"],
            ["--from", __file__],
            ["--from", "absent"],
        ):
            said = io.StringIO()
            with self.assertRaises(SystemExit) as end, contextlib.redirect_stderr(said):
                parse(words)
            self.assertEqual(end.exception.code, 2, words)
            self.assertIn("see scripts/bench compare --help", said.getvalue())


if __name__ == "__main__":
    unittest.main()
