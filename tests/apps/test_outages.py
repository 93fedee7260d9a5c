"""An app server in front of a cluster with a frozen node, an unavailable partition or an open transaction."""

# mypy: disable-error-code="import-not-found"

import signal
import time

from confluent_kafka import Producer
from launcher.cluster import until

from apps.servers import LIMIT_S
from apps.wire import POST, WireTest, request

KEYS = [f"key-{number}" for number in range(12)]
# How long a server tries to write a post, and the margin that floe.js adds.
DELIVERY_S = 12
# How far a leader searches for a prefix behind an open transaction.
SCANNED_OFFSETS_MAX = 50_000


class Outages(WireTest):
    NODES = (1, 2, 3)
    tests_failover = True

    def test_a_frozen_leader_fails_no_post(self) -> None:
        self.server = self.serve()
        streams = [self.watch(key) for key in KEYS]
        self.assertEqual({stream.change()["event"] for stream in streams}, {"deleted"})

        # The server has not written yet, and asks this node first.
        self.addCleanup(self.cluster.nodes[1].send_signal, signal.SIGCONT)
        self.cluster.nodes[1].send_signal(signal.SIGSTOP)
        posts = self.burst([request(POST, self.token(), {"key": key, "value": key}) for key in KEYS])
        self.assertEqual({wire.answer().verdict for wire in posts}, {"200"})

        for key, stream in zip(KEYS, streams, strict=True):
            self.assertEqual(stream.change()["value"], key)

    def test_far_behind_an_open_transaction_a_key_is_current_and_a_prefix_says_that_it_is_not(self) -> None:
        self.cluster.run("topic", "create", "busy", "-p", 1, "--set", "key.index.enable=true")
        self.server = self.serve()
        key = self.watch("k", topic="busy")
        prefix = self.watch("k", topic="busy", kind="prefix")
        self.assertEqual([key.change()["event"], prefix.change()["event"], prefix.change()["event"]], ["deleted", "restart", "current"])

        producer = Producer({"bootstrap.servers": self.cluster.address(1, "kafka"), "transactional.id": "import", "transaction.timeout.ms": 600_000})
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        for _ in range(SCANNED_OFFSETS_MAX + 1):
            producer.produce("busy", b"", b"other")
        self.assertEqual(producer.flush(LIMIT_S), 0)

        self.assertEqual(self.post("k", "new", "busy").verdict, "200")
        self.assertEqual(key.change()["value"], "new")
        until(lambda: prefix.event()["partitions"] == [0], "the prefix is reported as unavailable", LIMIT_S)

        producer.abort_transaction(LIMIT_S)
        self.assertEqual(prefix.change()["value"], "new")

    def test_a_stalled_server_never_writes_the_post_that_its_producer_held(self) -> None:
        self.cluster.run("topic", "create", "held", "-p", 1, "--replication-factor", 1, "--set", "max.message.bytes=2000")
        [partition] = self.cluster.ask("topic", "describe", "held")["partitions"]
        self.server = self.serve()
        self.assertEqual(self.post("k", "first", "held").verdict, "200")

        self.cluster.kill(partition["leader"])
        older = self.open(request("POST /v1/topics/held/records", self.token("held"), {"key": "k", "value": "older"}))
        until(lambda: self.server.used("unacknowledged_bytes") > 0, "the server has the post", LIMIT_S)
        # The posts of a topic are enqueued in order, so this refusal shows that the producer has the older one.
        oversized = {"key": "k", "value": "x" * 3000}
        self.assertEqual(self.ask(request("POST /v1/topics/held/records", self.token("held"), oversized)).verdict, "413 too_large")

        self.server.process.send_signal(signal.SIGSTOP)
        harmless_at = time.monotonic() + DELIVERY_S
        self.cluster.start(partition["leader"])
        until(lambda: time.monotonic() > harmless_at, "floe.js would send the next value")

        self.server.process.send_signal(signal.SIGCONT)
        self.assertEqual(older.answer().verdict, "503 unavailable")
        self.assertEqual(self.post("k", "newer", "held").body["records"][0]["offset"], 1)

    def test_an_unavailable_partition_blocks_no_other(self) -> None:
        self.cluster.run("topic", "create", "single", "-p", 3, "--replication-factor", 1, "--set", "key.index.enable=true")
        partitions = self.cluster.ask("topic", "describe", "single")["partitions"]
        self.addCleanup(self.cluster.start, 3)
        self.cluster.kill(3)
        self.server = self.serve("topics.single.assume_default_partitioner=true")

        answer = self.ask(request("POST /v1/topics/single/records", self.token("single"), [{"key": key, "value": 1} for key in KEYS]))
        key_with = {record["status"]: key for key, record in zip(KEYS, answer.body["records"], strict=True)}
        self.assertEqual((answer.verdict, set(key_with)), ("503 unavailable", {"written", "refused"}))

        stream = self.watch(*key_with.values(), topic="single")
        self.assertEqual(stream.event()["key"], key_with["written"])
        self.assertEqual(stream.event()["partitions"], [one["partition"] for one in partitions if one["leader"] == 3])
        self.assertEqual(self.post(key_with["written"], 2, "single").verdict, "200")
        self.assertEqual(stream.event()["value"], "2")

        # A later stream learns of the outage too, and its available keys still arrive.
        fresh = self.watch(*key_with.values(), topic="single")
        self.assertEqual(fresh.event()["event"], "unavailable")
        self.assertEqual(fresh.event()["value"], "2")
