"""The delivery example with three nodes, PostgreSQL and Chromium, while its parts are killed and phones send nonsense."""

# mypy: disable-error-code="import-not-found"

import atexit
import json
import os
import signal
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import psycopg
from browser.browser import Visitor, chromium
from deploy.tools import run
from launcher import floe_binary
from launcher.cluster import Cluster, until

from .delivery import APPS_PORT, NOTIFICATIONS, PORTS, POSTGRES_URL, ROUTE, SOURCES, Example, Phones, install_duckdb_extensions, postgres, postgres_rows
from .servers import BASE_PORT, LIMIT_S, ORIGIN, bearer, keep_logs

# The route never leads south, so the courier's marker must never move down.
RECORD_MOVES = """marker => {
  window.moves = [];
  new MutationObserver(() => moves.push(marker.getAttribute("transform"))).observe(marker, { attributeFilter: ["transform"] });
}"""
# A consumer that prints the size of each batch, and finishes it when it gets a line.
STEPWISE_CONSUMER = """
from broker import consume_positions
consume_positions("stepwise", lambda positions: input(f"{len(positions)}\\n"))
"""
CONSUMERS = ("eta", "notify", "history")


class Delivery(unittest.TestCase):
    def setUp(self) -> None:
        # After Ctrl-C, unittest skips the cleanups, and the example's own session does not get the signal.
        atexit.register(self.doCleanups)

        directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-delivery-")))
        self.addCleanup(keep_logs, directory, self.id().rpartition(".")[2])
        (directory / "floe").symlink_to(floe_binary())
        self.enterContext(postgres(directory / "postgres.log"))

        self.cluster = Cluster(floe_binary(), directory, BASE_PORT)
        self.addCleanup(self.cluster.end)
        self.cluster.tests_failover = True
        self.cluster.settings += ["storage.journal_size=64 MiB", "storage.journal_segment_size=16 MiB"]
        self.cluster.start(1, 2, 3)

        environment = PORTS | {"PATH": f"{directory}:{os.environ['PATH']}", "DATABASE_URL": POSTGRES_URL}
        environment["FLOE_SERVER"] = ",".join(self.cluster.address(node) for node in self.cluster.nodes)
        environment["BOOTSTRAP_SERVERS"] = ",".join(self.cluster.address(node, "kafka") for node in self.cluster.nodes)
        self.shell = ["env", "-C", str(directory), *(f"{name}={value}" for name, value in environment.items())]

        self.example = Example([*self.shell, sys.executable, str(SOURCES / "run.py")], directory / "example.log")
        self.addCleanup(self.example.interrupt)
        self.example.wait_until_ready()
        until(lambda: self.stored_sequences() == [], "the table exists", ignoring=[psycopg.errors.UndefinedTable])

    def stored_sequences(self) -> list[int]:
        return [sequence for [sequence] in postgres_rows("SELECT sequence FROM positions ORDER BY sequence")]

    def records(self) -> list[Any]:
        return [json.loads(line) for line in self.cluster.run("consume", "positions", "--until-end", "-o", "json").splitlines()]

    def committed_records(self, group: str) -> int | None:
        description = self.cluster.try_ask("group", "describe", group)
        return sum(row["committed_offset"] or 0 for row in description["partitions"]) if description else None

    def wait_until_consumed(self) -> None:
        def is_consumed(group: str) -> bool:
            return self.committed_records(group) == len(self.records())

        until(lambda: all(map(is_consumed, CONSUMERS)), "every group has committed every record", pause_s=0.5)

    def kill_consumer(self, name: str) -> None:
        os.kill(self.example.process_ids(name)[-1], signal.SIGKILL)

    def starts(self) -> list[int]:
        return [len(self.example.process_ids(name)) for name in CONSUMERS]

    def speeds(self) -> list[Any]:
        return list(self.cluster.ask("query", (SOURCES / "speed.sql").read_text()))

    def test_a_ride_survives_a_killed_node_a_tunnel_and_killed_consumers(self) -> None:
        visitor = Visitor(self.enterContext(chromium()))
        requested: list[str] = []
        visitor.page.on("request", lambda request: requested.append(request.url))

        phones = Phones(visitor)
        marker = phones.customer.locator("#courier")
        marker.evaluate(RECORD_MOVES)
        self.ride_with_faults(phones)

        self.assertEqual(phones.notifications(), NOTIFICATIONS)
        self.assertEqual(self.example.notifications(phones.delivery), NOTIFICATIONS)
        self.check_moves(marker.evaluate("() => moves"))
        self.assertEqual({httpx.URL(url).host for url in requested}, {"localhost"})

        _, taken = phones.progress()
        self.wait_until_consumed()
        self.assertEqual(self.stored_sequences(), list(range(1, taken + 1)))
        self.check_replay(phones.delivery)
        self.check_speeds()

    def ride_with_faults(self, phones: Phones) -> None:
        def wait(holds: Callable[[], object], what: str) -> None:
            until(holds, what, 2 * LIMIT_S, pause_s=0.25)

        def wait_for_moves(what: str) -> None:
            count = "() => new Set(moves).size"
            before = phones.customer.locator("#courier").evaluate(count)
            wait(lambda: phones.customer.locator("#courier").evaluate(count) >= before + 3, what)

        phones.courier.get_by_role("button", name="Simulate the ride").click()
        wait(lambda: self.example.notifications(phones.delivery) and len(self.stored_sequences()) >= 3, "the consumers work")

        # Two consumers fail in the middle of their next batch, which they must not have committed.
        postgres_rows("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
        wait(lambda: self.starts() == [1, 2, 2], "the consumers that use the database have restarted")

        partition = self.records()[0]["partition"]
        self.cluster.kill(self.cluster.ask("topic", "describe", "positions")["partitions"][partition]["leader"])
        wait_for_moves("the courier moves without the leader")

        phones.tunnel.check()
        phones.customer.locator("#courier.outdated").wait_for()
        phones.tunnel.uncheck()
        wait_for_moves("the courier moves after the tunnel")

        # The map does not depend on the other groups.
        self.kill_consumer("history")
        self.kill_consumer("notify")
        wait_for_moves("the courier moves without two consumers")

        self.kill_consumer("eta")
        wait(lambda: phones.customer.get_by_text("At your door").count() and len(phones.notifications()) == len(NOTIFICATIONS), "the courier arrives")

        # The page also says so up to 2.5 m before the door, when one more position follows.
        wait(lambda: (ROUTE[-1]["lat"],) in postgres_rows("SELECT lat FROM positions"), "the ride's last position is stored")
        wait(lambda: len(set(phones.progress())) == 1, "the phone has stored every position")
        self.assertEqual(self.starts(), [2, 3, 3])

    def check_moves(self, moves: list[str]) -> None:
        heights = [float(move.removesuffix(")").split()[1]) for move in moves]
        self.assertGreater(len(set(heights)), 20)
        self.assertEqual(heights, sorted(heights, reverse=True))

    def check_replay(self, delivery: str) -> None:
        """Every group reads everything again, as it would if no commit had succeeded."""
        everything = "SELECT * FROM positions ORDER BY sequence"
        rows = postgres_rows(everything)

        for group in CONSUMERS:
            self.cluster.run("group", "reset", group, "--topic", "positions", "--to", "earliest", "--remove-members")
        self.wait_until_consumed()

        estimates = self.cluster.run("consume", "deliveries", "--until-end").splitlines()
        self.assertGreaterEqual(len(estimates), 2 * len(rows))
        self.assertEqual(postgres_rows(everything), rows)
        self.assertEqual(self.example.notifications(delivery), NOTIFICATIONS)

    def check_speeds(self) -> None:
        expected = postgres_rows("SELECT courier, avg(speed_kmh), count(*) FROM positions GROUP BY courier, date_trunc('hour', taken, 'UTC') ORDER BY min(taken)")

        speeds = self.speeds()
        for row, (courier, average, count) in zip(speeds, expected, strict=True):
            self.assertEqual((row["courier"], row["samples"]), (courier, count))
            self.assertAlmostEqual(row["average_kmh"], average, delta=0.051)

        home = self.cluster.directory
        install_duckdb_extensions(home)
        self.cluster.run("lake", "run", "--topics", "positions", "--to", home / "lake", "--once")
        view = f"CREATE VIEW positions AS FROM iceberg_scan('{home}/lake/positions')"
        self.assertEqual(json.loads(run("env", f"HOME={home}", "duckdb", "-json", "-c", view, "-f", SOURCES / "speed.sql")), speeds)

    def test_a_batch_is_not_committed_before_it_is_handled(self) -> None:
        count = 20_000
        headers = {"floe.app.user": "courier-1", "floe.app.sender": "phone", "floe.app.sequence": "1", "floe.app.taken_ms": "0"}
        record = {"key": "delivery-1", "value": json.dumps(ROUTE[0]), "headers": [{"key": name, "value": text} for name, text in headers.items()]}

        self.assertEqual(self.example.interrupt(), 0)
        run(*self.cluster.command("produce", "positions", "--input", "json"), text=f"{json.dumps(record)}\n" * count)

        command = [*self.shell, f"PYTHONPATH={SOURCES}", "timeout", str(4 * LIMIT_S), sys.executable, "-u", "-c", STEPWISE_CONSUMER]
        consumer = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(consumer.terminate)
        assert consumer.stdout

        handled = 0
        while handled < count:
            batch_size = int(consumer.stdout.readline())
            self.check_commit(handled)

            print(file=consumer.stdin, flush=True)
            handled += batch_size
        self.check_commit(count)

    def check_commit(self, handled: int) -> None:
        until(lambda: (self.committed_records("stepwise") or 0) >= handled, "the previous batch is committed")
        self.assertEqual(self.committed_records("stepwise"), handled)

    def test_a_taken_port_or_a_missing_database_is_refused_before_anything_starts(self) -> None:
        def refusal(*variables: str) -> str:
            done = subprocess.run([*self.shell, *variables, sys.executable, str(SOURCES / "run.py")], capture_output=True, text=True, timeout=LIMIT_S, check=False)
            self.assertEqual((done.returncode, done.stdout), (1, ""))
            self.assertNotIn("Traceback", done.stderr)
            return done.stderr

        self.assertIn("set SHOP_PORT and APPS_PORT", refusal())

        self.assertEqual(self.example.interrupt(), 0)
        self.assertIn("Check DATABASE_URL", refusal(f"DATABASE_URL={POSTGRES_URL}-missing"))

    def test_invalid_records_are_skipped_and_text_stays_text(self) -> None:
        good = {"lat": 60.168, "lon": 24.9456, "speed_kmh": 20}
        fast = good | {"speed_kmh": 200}
        invalid = ["{", "null", "[]", "[" * 20_000, {}, fast | {"lat": "60"}, fast | {"lat": True}, fast | {"lon": 1e308}]
        invalid += ['{"lat": NaN, "lon": 0, "speed_kmh": 200}', {"lon": 24.9, "speed_kmh": 200}]
        unknown_speeds = [good | {"speed_kmh": speed} for speed in (-1, 301, "18", None)]
        senders = ["'); -- %s ?", "Zoë\u00a0👩\u200d🍳", "a\0b", "a\\0b"]

        samples = [{"sender": "phone", "value": value} for value in invalid + unknown_speeds]
        samples += [{"sender": sender, "value": good} for sender in senders]

        token = httpx.get(f"{ORIGIN}/token/courier/delivery-17").text
        run(*self.cluster.command("produce", "positions", "--key", "delivery-17"), text=json.dumps(good))
        for sequence, sample in enumerate(samples):
            body = sample | {"key": "delivery-17", "sequence": sequence, "taken_ms": 0}
            response = httpx.post(f"http://127.0.0.1:{APPS_PORT}/v1/topics/positions/samples", json=body, headers=bearer(token), timeout=LIMIT_S)
            self.assertEqual(response.json()["records"][0]["status"], "written")

        self.wait_until_consumed()
        rows = postgres_rows("SELECT sender, speed_kmh FROM positions ORDER BY sequence")
        self.assertEqual(rows, [("phone", None)] * len(unknown_speeds) + [(senders[0], 20), (senders[1], 20), ("a\\0b", 20), ("a\\\\0b", 20)])

        # The record without headers is invalid too.
        self.assertEqual(self.example.log.read_text().count("Skipped offset"), len(CONSUMERS) * (len(invalid) + 1))
        self.assertEqual(self.starts(), [1, 1, 1])
        self.assertEqual([(row["average_kmh"], row["samples"]) for row in self.speeds()], [(20, len(senders))])
