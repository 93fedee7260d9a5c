"""Exceeds each default limit of a server with TLS and the least memory, while another user is served.

The server's peak resident memory, which includes the program, must stay below `CAP_MIB`. The kernel also caps its writable address
space, at twice that, because the allocator maps about 100 MiB more than it uses. Neither counts the kernel's socket buffers."""

import signal
import sys
import time
from collections import Counter

from deploy.tools import run
from launcher.cluster import until

from apps.servers import LIMIT_S, TOPIC
from apps.wire import POST, WireTest, request

CAP_MIB = 128
# The limit is meant for an optimized build, whose resident code takes about 19 MiB. An unoptimized one has 47, so the rest is not counted.
PROGRAM_MIB_MAX = 24
# The allocator would otherwise reserve more than the cap at once, without using it.
CAPPED = ("env", "MIMALLOC_ARENA_RESERVE=32MiB", "TOKIO_WORKER_THREADS=2", "prlimit", f"--data={2 * CAP_MIB << 20}")


class Limits(WireTest):
    def setUp(self) -> None:
        super().setUp()
        self.server = self.serve(f"limits.memory={CAP_MIB}MiB", tls=True, prefix=CAPPED)
        self.customer = self.watch(self.key)
        self.assertEqual(self.customer.change()["event"], "deleted")
        self.slowest_s = 0.0

    def tearDown(self) -> None:
        self.assert_others_are_served()

        unoptimized_mib = max(0, self.server.program_memory_mib() - PROGRAM_MIB_MAX)
        peak_mib = self.server.peak_memory_mib() - unoptimized_mib
        print(f"{peak_mib:.0f} MiB, others served within {self.slowest_s:.2f} s ... ", end="", file=sys.stderr)
        self.assertLess(peak_mib, CAP_MIB)

    def assert_others_are_served(self) -> None:
        """A new user posts on a new connection, and the customer receives it."""
        began_s = time.monotonic()
        self.assertEqual(self.post(self.key, str(began_s)).verdict, "200")
        event = self.customer.change()
        self.assertEqual(event.get("value"), str(began_s), event)
        self.slowest_s = max(self.slowest_s, time.monotonic() - began_s)

    def limit(self, budget: str) -> int:
        return int(self.server.metrics()[f'floe_apps_budget_limit{{budget="{budget}"}}'])

    def refusals(self, code: str) -> float:
        return self.server.metrics().get(f'floe_apps_refusals_total{{code="{code}"}}', 0)

    def test_oversized_and_unauthenticated_requests_are_refused_before_their_bodies(self) -> None:
        huge = request(POST, self.token()).replace(b"Length: 0", b"Length: 10000000000")
        for verdict, reason, sent in [
            ("413 too_large", "65536 bytes", huge),
            ("413 too_large", "65536 bytes", request(POST, self.token(), "x" * (4 << 20))),
            ("413 too_large", "100 records", request(POST, self.token(), [{"value": 1}] * 101)),
            ("413 too_large", "1024 bytes", request(POST, self.token(), {"key": "k" * 1025, "value": 1})),
            ("413 too_large", "100 keys", request("GET /v1/watch?" + f"key={TOPIC}/k&" * 101, self.token())),
            ("431 too_large", "16384 bytes", request(POST, "x" * 20_000)),
            ("401 token_missing", "Bearer", request(POST, "", "unfinished")[:-1]),
            ("401 token_invalid", "token_lifetime", request(POST, self.token(lifetime_s=7200), "unfinished")[:-1]),
        ]:
            answer = self.ask(sent)
            self.assertEqual(answer.verdict, verdict)
            self.assertIn(reason, answer.body["error"])

        self.assertIn("https://", self.open(huge, handshake=False).answer().body["error"])

    def test_slow_clients_are_told_why_they_are_closed(self) -> None:
        slow = [self.open(), self.open(b"GET /v1/wat"), self.open(request(POST, self.token(), "unfinished")[:-1])]
        silent = self.open(handshake=False)
        self.assert_others_are_served()

        self.assertEqual([wire.answer().verdict for wire in slow], ["408 timed_out"] * 3)
        self.assertEqual(silent.socket.recv(1), b"")

    def test_incomplete_transfers(self) -> None:
        # Three full TLS records of a ClientHello that announces 65,000 bytes.
        record = b"\x16\x03\x01\x40\x00"
        hello = record + b"\x01\x00\xfd\xe8".ljust(1 << 14, b"\0") + (record + bytes(1 << 14)) * 2

        for number in range(1200):
            self.open(hello, handshake=False)
            self.open(request(POST, "x" * 15_000)[:-4])
            self.open(request(POST, self.token(), "x" * 60_000)[:-1])
            if number % 200 == 0:
                self.assert_others_are_served()

        self.assertGreater(self.refusals("busy"), 1000)

    def test_forged_tokens(self) -> None:
        forged = request(POST, self.token().rpartition(".")[0] + "." + self.token().rpartition(".")[2])
        flood = [self.open(forged) for _ in range(300)]
        self.assertEqual({wire.answer().verdict for wire in flood}, {"401 token_invalid"})

        for wire in flood:
            wire.socket.sendall(forged * 30)
        self.assert_others_are_served()

    def test_streams_and_connections(self) -> None:
        streams = [self.watch(f"stream-{number}") for number in range(self.limit("streams") - 1)]
        self.assertEqual({wire.change()["event"] for wire in streams}, {"deleted"})
        self.assertIn("limit of streams", self.watch("another").change()["reason"])

        idle = []
        for _ in range(self.limit("connections") // 4):
            idle.append(self.open(request(POST, self.token(), {"value": 1})))
            self.assertEqual(idle[-1].answer().verdict, "200")
            self.open(handshake=False)

        self.assertLessEqual(self.server.used("connections"), self.limit("connections") + 1)
        self.assertEqual(idle[0].socket.recv(1), b"")
        self.assertEqual(self.server.used("streams"), self.limit("streams"))

    def test_the_limits_of_one_user(self) -> None:
        for value, reason in [("x", "20 requests"), ("x" * 60_000, "65536 bytes")]:
            sent = request(POST, self.token(), {"value": value})
            answers = [wire.answer() for wire in self.burst([sent] * 100)]

            self.assertEqual({answer.verdict for answer in answers}, {"200", "429 rate_limited"})
            self.assertTrue(any(reason in answer.body.get("error", "") for answer in answers))

        token = self.token()
        oldest = self.watch("k", token=token)
        oldest.change()
        self.assertEqual([self.watch("k", token=token).change().get("code") for _ in range(8)], [None] * 8)
        self.assertEqual(oldest.change()["code"], "too_many_streams")

    def test_forgotten_tokens_still_work(self) -> None:
        first = self.token()
        self.assertEqual(self.post("first", 1, token=first).verdict, "200")

        wire = self.open()
        for _ in range(64 * CAP_MIB + 1000):
            wire.socket.sendall(request("GET /v1/watch", self.token()))
            self.assertEqual(wire.answer().verdict, "400 bad_request")

        self.assertEqual(self.post("first", 2, token=first).verdict, "200")

    def test_watched_keys_and_prefixes(self) -> None:
        fitting = self.limit("watched_keys") // 100
        streams = [self.watch(*(f"{number}-{key:0120}" for key in range(100))) for number in range(fitting + 20)]
        self.assertEqual(Counter(wire.change().get("code") for wire in streams), {None: fitting, "busy": 20})

        fitting = self.limit("watched_prefixes")
        streams = [self.watch("", kind="prefix") for _ in range(fitting + 20)]
        self.assertEqual(Counter(wire.change().get("code") for wire in streams), {None: fitting, "busy": 20})

    def test_watchers_and_gets_that_do_not_read(self) -> None:
        # JSON makes each of these bytes six, so the events have 150 MB, and the gets as much.
        lines = [f"large-{number}={chr(1) * 16_000}\n" for number in range(1600)] + [f"huge={chr(1) * 500_000}\n"]
        run(*self.cluster.command("produce", TOPIC, "--key-separator", "="), text="".join(lines))

        for first in range(0, 1600, 20):
            self.watch(*(f"large-{first + number}" for number in range(20)))
        for _ in range(self.limit("watched_prefixes")):
            self.watch("large-", kind="prefix")
        for _ in range(50):
            self.open(request(f"GET /v1/topics/{TOPIC}/latest?key=huge", self.token()))
        self.assert_others_are_served()

        until(lambda: self.server.used("connections") == 1, "they are disconnected", LIMIT_S)
        until(lambda: self.server.used("backlog_bytes") + self.server.used("transfer_bytes") == 0, "their memory is free", LIMIT_S)

    def test_unacknowledged_records(self) -> None:
        self.assert_others_are_served()
        node = self.cluster.nodes[1]
        self.addCleanup(node.send_signal, signal.SIGCONT)
        node.send_signal(signal.SIGSTOP)

        keys = ["one"] * 50 + [f"spread-{number}" for number in range(70)]
        posts = self.burst([request(POST, self.token(), {"key": key, "value": "x" * 60_000}) for key in keys])
        answers = [wire.answer() for wire in posts]
        node.send_signal(signal.SIGCONT)

        self.assertEqual({answer.verdict for answer in answers}, {"503 busy", "503 unavailable"})
        # The server may read the connections in any order, so the first post need not be among those that it has sent.
        self.assertIn([{"status": "unknown"}], [answer.body["records"] for answer in answers])
        reasons = str({answer.body["error"] for answer in answers})
        self.assertIn("records for this partition;", reasons)
        self.assertIn("unacknowledged records;", reasons)
        self.assertEqual(self.server.used("unacknowledged_bytes"), 0)
