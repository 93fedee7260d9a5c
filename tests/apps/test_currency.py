"""`live` means current: pages with floe.js under random faults of everything between them and the disks.

At all times, a page that is live has each record that was acknowledged `CURRENT_WITHIN_S` ago, no position goes back, and no
watch ends. After each repair, all pages become live and current by themselves. $FLOE_APPS_SEED selects other faults.
"""

# mypy: disable-error-code="import-not-found"

import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any

from confluent_kafka import Producer
from deploy.tools import run
from launcher import floe_binary
from launcher.cluster import check, until

from .servers import LIMIT_S, PAGE_PORT, PROXY_PORT, TOPIC, AppsTest, is_served, javascript_project

# The time that docs/floe-js.md states.
CURRENT_WITHIN_S = 35
RECOVERY_LIMIT_S = 120
SEED = int(os.environ.get("FLOE_APPS_SEED", "1"))
ADMIN_PASSWORD = "the password of the operator"

Fault = Callable[[], AbstractContextManager[object]]


def control(proxy_mode: str = "") -> Any:
    """Returns the state of `javascript/pages.js`, and fails if it has seen a violation."""
    with urllib.request.urlopen(f"http://127.0.0.1:{PAGE_PORT}/{proxy_mode}", timeout=LIMIT_S) as response:
        state = json.load(response)

    check(not state["violations"], f"seed {SEED}: {state['violations']}")
    return state


class Currency(AppsTest):
    NODES = (1, 2, 3)
    tests_failover = True

    def setUp(self) -> None:
        super().setUp()
        self.random = random.Random(SEED)
        self.marker = 0

        self.admin_password = self.directory / "admin-password"
        self.admin_password.write_text(ADMIN_PASSWORD)
        self.password = self.directory / "password"
        self.password.write_text("the first password of the servers")
        self.secure_cluster()

        admin_options = self.cluster.client_options
        self.cluster.client_options = ["--user", "live", "--password-file", str(self.password)]
        ports = [self.serve(f"topics.{TOPIC}.assume_default_partitioner={assumes}").port for assumes in ("true", "false")]
        self.cluster.client_options = admin_options

        arguments = [javascript_project(self.servers[0]) / "pages.js", self.directory / "signing.pem", CURRENT_WITHIN_S, PAGE_PORT, PROXY_PORT, *ports]
        log = self.enterContext((self.directory / "pages.log").open("wb"))
        pages = self.enterContext(subprocess.Popen(["node", *map(str, arguments)], stdout=log, stderr=log))
        self.addCleanup(pages.kill)
        until(lambda: is_served(f"http://127.0.0.1:{PAGE_PORT}/"), "the pages are open", LIMIT_S)

    def test_a_page_is_current_or_says_otherwise_and_recovers(self) -> None:
        # An operator needs a running cluster, so these faults begin first and end last.
        outer: list[Fault] = [self.password_changed, self.acl_removed, self.topic_deleted, self.index_disabled, self.transaction_open, self.cluster_replaced]
        inner: list[Fault] = [self.node_killed, self.node_frozen, self.cluster_down, self.server_killed, self.server_frozen]
        inner += [partial(self.proxy_fails, mode) for mode in ("resets", "errors", "holds")]
        self.await_recovery()

        # One fault can hide another, so each begins alone once.
        for first in self.random.sample(outer + inner, len(outer + inner)):
            # With a wrong password, a restarted server would never become ready.
            possible = [fault for fault in inner if (first, fault) != (self.password_changed, self.server_killed)]
            self.suffer([first, self.random.choice(possible)] if first in outer else [first])
            self.await_recovery()

    def suffer(self, faults: list[Fault]) -> None:
        """Adds the faults one by one, and repairs them in the opposite order."""
        name = faults[0].args[0] if isinstance(faults[0], partial) else faults[0].__name__
        with faults[0]():
            print(f"\n  {name}: current or not live after {self.await_honesty():.1f} s", end="", file=sys.stderr)
            if faults[1:]:
                self.suffer(faults[1:])

    def write_marker(self) -> bool:
        """Writes the current marker without an app server. It fails during some of the faults."""
        if not self.cluster.nodes:
            return False

        command = self.cluster.command("produce", TOPIC, "--input", "json", "--delivery-timeout", "3s", "--timeout", "3s")
        record = json.dumps({"key": "d/backend", "value": str(self.marker)})
        return subprocess.run(command, input=record, text=True, capture_output=True, check=False, timeout=LIMIT_S).returncode == 0

    def await_pages(self, is_right: Callable[[Any], bool], limit_s: float) -> float:
        """Writes a new marker as soon as that is possible, and waits until all pages are right."""
        self.marker += 1
        began_at = time.monotonic()
        is_written = False

        while wrong := {name: page for name, page in control()["pages"].items() if not is_right(page)}:
            check(time.monotonic() - began_at < limit_s, f"seed {SEED}: with marker {self.marker}, after {limit_s} s: {wrong}")
            if not is_written and self.write_marker():
                is_written = True
                began_at = time.monotonic()
            time.sleep(0.2)
        return time.monotonic() - began_at

    def await_honesty(self) -> float:
        return self.await_pages(lambda page: page["status"] != "live" or page["values"].get("d/backend") == self.marker, CURRENT_WITHIN_S)

    def await_recovery(self) -> None:
        sent = control()["sent"]

        def is_current(page: Any) -> bool:
            values = page["values"]
            return bool(page["status"] == "live" and values.get("d/backend") == self.marker and values.get("d/courier", 0) > sent)

        print(f"\n  all are live and current after {self.await_pages(is_current, RECOVERY_LIMIT_S):.1f} s", end="", file=sys.stderr)

    def secure_cluster(self) -> None:
        local = ("--local", self.cluster.data_directory(1))
        run(floe_binary(), "user", "create", "admin", "--superuser", "--new-password-file", self.admin_password, *local)
        run(floe_binary(), "user", "create", "live", "--new-password-file", self.password, *local)

        self.cluster.client_options = ["--user", "admin", "--password-file", str(self.admin_password)]
        self.cluster.run("access", "close", "--yes")
        self.change_acl("add", "read")
        self.change_acl("add", "write")

    def change_acl(self, verb: str, operation: str) -> None:
        local = ("--local", self.cluster.data_directory(1))
        run(floe_binary(), "acl", verb, "--allow", "live", "--topic", TOPIC, "--operation", operation, *local)

    def create_topic(self) -> None:
        self.cluster.run("topic", "create", TOPIC, "-p", self.random.randint(1, 4), "--replication-factor", 3, "--set", "key.index.enable=true")

    @contextmanager
    def password_changed(self) -> Iterator[None]:
        changed = self.directory / "next-password"
        changed.write_text(f"the password number {self.marker}")
        self.cluster.run("user", "passwd", "live", "--new-password-file", changed)
        # Open connections outlast a password.
        self.cluster.end()
        self.cluster.start(*self.NODES)
        yield

        changed.replace(self.password)
        for server in self.servers:
            server.stop()
            server.start()

    @contextmanager
    def acl_removed(self) -> Iterator[None]:
        self.change_acl("remove", "read")
        yield
        self.change_acl("add", "read")

    @contextmanager
    def topic_deleted(self) -> Iterator[None]:
        self.cluster.run("topic", "delete", TOPIC, "--yes")
        yield
        self.create_topic()

    @contextmanager
    def index_disabled(self) -> Iterator[None]:
        self.cluster.run("topic", "alter", TOPIC, "--set", "key.index.enable=false")
        yield
        self.cluster.run("topic", "alter", TOPIC, "--set", "key.index.enable=true")

    @contextmanager
    def transaction_open(self) -> Iterator[None]:
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": ADMIN_PASSWORD}
        servers = ",".join(self.cluster.address(node, "kafka") for node in self.NODES)
        producer = Producer({**login, "bootstrap.servers": servers, "transactional.id": "backend", "transaction.timeout.ms": 600_000, "log_level": 0})
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()

        # A page that showed this value would go back.
        for partition in self.cluster.ask("topic", "describe", TOPIC)["partitions"]:
            producer.produce(TOPIC, b"-1", b"d/backend", partition=partition["partition"])
        self.assertEqual(producer.flush(LIMIT_S), 0)

        # This fault need not even be noticed.
        self.await_recovery()
        yield
        producer.abort_transaction(LIMIT_S)

    @contextmanager
    def cluster_replaced(self) -> Iterator[None]:
        self.cluster.end()
        for node in self.NODES:
            shutil.rmtree(self.cluster.data_directory(node))

        self.cluster.start(*self.NODES)
        self.secure_cluster()
        yield
        self.create_topic()

    @contextmanager
    def node_killed(self) -> Iterator[None]:
        node = self.random.choice(self.NODES)
        self.cluster.kill(node)
        yield
        self.cluster.start(node)

    @contextmanager
    def cluster_down(self) -> Iterator[None]:
        self.cluster.end()
        yield
        self.cluster.start(*self.NODES)

    @contextmanager
    def server_killed(self) -> Iterator[None]:
        server = self.random.choice(self.servers)
        server.kill()
        yield
        server.start()

    @contextmanager
    def frozen(self, process: subprocess.Popen[bytes]) -> Iterator[None]:
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)

    def node_frozen(self) -> AbstractContextManager[None]:
        return self.frozen(self.cluster.nodes[self.random.choice(self.NODES)])

    def server_frozen(self) -> AbstractContextManager[None]:
        return self.frozen(self.random.choice(self.servers).process)

    @contextmanager
    def proxy_fails(self, mode: str) -> Iterator[None]:
        control(mode)
        yield
        control("healthy")
