"""An app server in front of a cluster with a frozen node or an unavailable partition."""

import signal

from apps.wire import POST, WireTest, request

KEYS = [f"key-{number}" for number in range(12)]


class Outages(WireTest):
    NODES = (1, 2, 3)
    tests_failover = True

    def test_a_frozen_leader_fails_no_post(self) -> None:
        self.server = self.serve()
        streams = [self.watch(key) for key in KEYS]
        self.assertEqual({stream.event()["event"] for stream in streams}, {"deleted"})

        # The server has not written yet, and asks this node first.
        self.addCleanup(self.cluster.nodes[1].send_signal, signal.SIGCONT)
        self.cluster.nodes[1].send_signal(signal.SIGSTOP)
        posts = self.burst([request(POST, self.token(), {"key": key, "value": key}) for key in KEYS])
        self.assertEqual({wire.answer().verdict for wire in posts}, {"200"})

        for key, stream in zip(KEYS, streams, strict=True):
            while (event := stream.event())["event"] == "unavailable":
                pass
            self.assertEqual(event["value"], key)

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
