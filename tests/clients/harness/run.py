"""Runs the scenarios of all clients against a cluster; scripts/test-clients starts it."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from launcher import floe_binary, free_base_port

from . import access, delivery, failover, install, matrix, older, pairwise, snippets, sso, switching, tables, transactions, undo
from .clients import Layout, all_clients, other_go_clients
from .driver import Driver, Failed, Lacks, Silent
from .fetching import followers, queues, tiered
from .floe import FloeCluster
from .reference import KafkaCluster
from .results import FAIL, GAP, GAPS, LACKS, PASS, Results
from .scenarios import SCENARIOS, Bench
from .sso.issuer import Issuer
from .topics import Topics
from .wire import Wire

AT_ONCE = 3
FAILED_RUNS_KEPT = 10
OVER_TLS = ("kcat", "confluent-kafka", "kafka-python", "aiokafka", "kafkajs", "java", "franz-go")
# Only the main thread receives signals, and it waits for its thread pools before it cleans up.
STOPPING = threading.Event()


class Run:
    """One pass over the clients: the cluster, the drivers, and what came out."""

    def __init__(self, layout, clients, native, cluster, results):
        self.layout, self.clients, self.native, self.cluster, self.results = layout, clients, native, cluster, results
        self.logs = layout.cached("logs")
        os.makedirs(self.logs, exist_ok=True)
        self._drivers, self._lock = [], threading.Lock()
        self.native_driver = self.open(native) if cluster.native else None
        self.topics = Topics(cluster, Wire(cluster.bootstrap), None)

    def open(self, client):
        bootstrap = self.cluster.native if client is self.native else self.cluster.bootstrap
        environment = {**os.environ, **client.environment}
        if self.cluster.ca:
            environment["FLOE_CLIENT_CA"] = self.cluster.ca
        driver = Driver(client.command, bootstrap, environment, os.path.join(self.logs, client.name + ".log"))
        with self._lock:
            self._drivers.append(driver)
        return driver

    def close(self):
        for driver in self._drivers:
            driver.close()

    def kill_drivers(self) -> None:
        """Spares `close` its wait for each driver whose request never ends."""
        for driver in self._drivers:
            driver.kill()

    def introduce(self):
        """Asks every driver for the version of its client."""
        everyone = self.clients + ([self.native] if self.native_driver else [])
        for client in everyone:
            driver = self.open(client)
            self.results.begin(client, driver.call("about"))
            driver.close()

    def scenarios(self, only):
        with ThreadPoolExecutor(AT_ONCE) as pool:
            for done in [pool.submit(self._scenarios_of, client, only) for client in self.clients]:
                done.result()

    def _scenarios_of(self, client, only):
        wire = Wire(self.cluster.bootstrap)
        native = self.open(self.native) if self.cluster.native else None
        topics = Topics(self.cluster, wire, native)
        bench = Bench(client, self.cluster, wire, topics, lambda: self.open(client))
        for cell, scenario in SCENARIOS.items():
            if not wanted(only, cell) or cell in client.skip:
                continue
            self.attempt(client, cell, lambda scenario=scenario: scenario(bench), bench.restart)
        bench.driver.close()
        wire.close()

    def attempt(self, client, cell, check, after_failure=lambda: None):
        """Runs one check and records what came out; a failure of any kind is a failed cell."""
        if STOPPING.is_set():
            return
        if cell in client.flaws:
            self.results.record(client, cell, LACKS, client.flaws[cell])
            return
        began = time.monotonic()
        outcome, detail = PASS, ""
        try:
            check()
        except Lacks as reason:
            outcome, detail = LACKS, str(reason)
        except (AssertionError, Failed, Silent) as failure:
            outcome, detail = FAIL, str(failure)
        except Exception as failure:  # a broken test is shown like a failed one, with its kind
            outcome, detail = FAIL, f"{type(failure).__name__}: {failure}"
        if outcome == FAIL and (reason := GAPS.get((client.name, cell))):
            outcome, detail = GAP, f"{reason} ({detail})"
        elif outcome == PASS and (client.name, cell) in GAPS:
            outcome, detail = FAIL, "listed as a gap of Floe, but it works: take it off the list"
        self.results.record(client, cell, outcome, detail, time.monotonic() - began)
        if outcome in (FAIL, GAP):
            after_failure()


def wanted(only, cell):
    return not only or any(text in cell for text in only.split(","))


def keep_logs(run):
    """Copies the logs of the clients and the nodes to a folder that the next run does not erase."""
    kept = run.layout.cached("failed")
    folder = os.path.join(kept, f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}")
    if run.cluster.native:
        run.cluster.keep_logs(run.logs)
    shutil.copytree(run.logs, folder, dirs_exist_ok=True)
    for old in sorted(os.listdir(kept))[:-FAILED_RUNS_KEPT]:
        shutil.rmtree(os.path.join(kept, old), ignore_errors=True)
    print(f"the logs of this run are kept in {folder}", flush=True)


def parse(arguments):
    parser = argparse.ArgumentParser(prog="scripts/test-clients", description="Runs real Kafka clients against a Floe cluster of three nodes.")
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help="only these (default: all)")
    parser.add_argument("--all", action="store_true", help="older versions of the clients too, after the current ones")
    parser.add_argument("--install", action="store_true", help="first install what is missing, system packages too")
    parser.add_argument("--only", metavar="TEXT", help="only checks whose name contains TEXT, or one of several after commas; pairwise, snippets and leader kill are checks")
    parser.add_argument("--write-matrix", action="store_true", help="write the tables into tests/clients/matrix.md instead of comparing it")
    parser.add_argument("--tls", action="store_true", help=f"over TLS, the clients whose drivers know it: {', '.join(OVER_TLS)}")
    parser.add_argument("--closed", action="store_true", help="the same with a login, at a cluster that is closed and keeps to rules; Kafka's tools manage them")
    parser.add_argument("--undo", action="store_true", help=f"instead of the other checks, undo mistakes while these clients run: {', '.join(undo.CLIENTS)}")
    parser.add_argument("--reference", action="store_true", help="run against Apache Kafka, to check the tests themselves")

    options = parser.parse_args(arguments)
    if options.undo and any((options.all, options.write_matrix, options.tls, options.closed, options.reference)):
        parser.error("--undo can be combined only with --install, --only and the names of clients")
    return options


def chosen(clients, names):
    unknown = set(names) - {client.name for client in clients}
    if unknown:
        sys.exit(f"scripts/test-clients: no client {', '.join(sorted(unknown))}; there are {', '.join(c.name for c in clients)}")
    return [client for client in clients if not names or client.name in names]


def stop(signal_number, _frame):
    """Skips the checks that have not begun, and exits through the handlers that stop the cluster."""
    STOPPING.set()
    if signal_number == signal.SIGINT:
        raise KeyboardInterrupt
    sys.exit(128 + signal_number)


def main(arguments):
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    options = parse(arguments)
    options.tls |= options.closed
    layout = Layout(os.environ["FLOE_ROOT"])
    binary = floe_binary()
    current, native = all_clients(layout, binary)
    if options.undo:
        current = chosen(current + other_go_clients(layout), undo.CLIENTS)
    everyone = current + (older.clients(layout, current) if options.all else [])
    clients = chosen(everyone, options.clients or (OVER_TLS if options.tls else []))
    if options.tls and (others := [client.name for client in clients if client.name not in OVER_TLS]):
        sys.exit(f"scripts/test-clients: --tls is not for {', '.join(others)}")
    runs_flink = any(client.name == "java" for client in clients) and wanted(options.only, transactions.flink.CELL) and not (options.tls or options.reference or options.undo)
    install.provide(layout, clients, options.install, {"flink"} if runs_flink else set())
    failed = 0
    shutil.rmtree(layout.cached("logs"), ignore_errors=True)
    for section, members in ((matrix.CURRENT, current), (matrix.OLDER, everyone[len(current):])):
        part = [client for client in members if client in clients]
        if not part:
            continue
        results = Results(layout.results)
        for tests_failover in (False,) if options.undo else (False, True):
            # A closed cluster puts its credentials into the environment.
            with mock.patch.dict(os.environ):
                one_pass(options, layout, binary, part, native, results, tests_failover)
        failed += results.count(FAIL)
        if not any(entry["cells"] for entry in results.clients.values()):
            sys.exit(f"scripts/test-clients: no check is named like {options.only}")
        if not options.reference and not options.tls and not options.only and not options.undo and len(part) == len(members):
            failed += matrix.publish(layout, results, section, options.write_matrix)
        print(f"{results.count(LACKS)} features are lacking in clients, {results.count(GAP)} in Floe")
        print(f"{results.count(PASS)} passed, {results.count(FAIL)} failed")
    return 1 if failed else 0


def steady_checks(run: Run, only: str | None, issuer: Issuer | None) -> None:
    """The checks during which all nodes stay up. Only a closed cluster has an issuer."""
    run.introduce()

    java = next((client for client in run.clients if client.name == "java"), None)
    if issuer and java and wanted(only, "users and rules by tools"):
        run.attempt(java, "users and rules by tools", lambda: access.managed_by_tools(run))
    if issuer:
        sso.run(run, issuer, lambda cell: wanted(only, cell))

    with switching.beside_steady_checks(run, lambda cell: wanted(only, cell)):
        run.scenarios(only)
        if wanted(only, "pairwise"):
            pairwise.run(run)
        if wanted(only, "snippets"):
            snippets.run(run)
        delivery.run(run, lambda cell: wanted(only, cell))
    tiered.run(run, lambda cell: wanted(only, cell))
    switching.run_restores(run, lambda cell: wanted(only, cell))


def failover_checks(run: Run, only: str | None) -> None:
    """The groups of checks that kill or pause nodes."""
    switching.run(run, lambda cell: wanted(only, cell))
    queues.run(run, lambda cell: wanted(only, cell))
    tables.run(run, lambda cell: wanted(only, cell))
    transactions.run(run, lambda cell: wanted(only, cell))
    followers.run(run, lambda cell: wanted(only, cell))
    if wanted(only, "leader kill"):
        failover.run(run)


def one_pass(options, layout, binary, clients, native, results, tests_failover):
    """Runs the steady checks or the failover checks on a new cluster, because they need different Raft timeouts."""
    directory = tempfile.mkdtemp(prefix="floe-clients-")
    if options.reference:
        cluster = KafkaCluster(directory, free_base_port(), layout.cached("java", "jars", "*"))
    else:
        cluster = FloeCluster(directory, free_base_port(), binary, options.tls, options.closed, has_bucket=True, tests_failover=tests_failover)
    earlier_failures = results.count(FAIL)
    issuer = Issuer() if options.closed else None
    try:
        if issuer:
            cluster.settings = issuer.settings()
        if options.undo:
            cluster.settings = undo.SETTINGS
        cluster.up()
        if options.closed:
            access.close(cluster)
        run = Run(layout, clients, native, cluster, results)
        try:
            if options.undo:
                undo.run(run, lambda cell: wanted(options.only, cell))
            elif tests_failover:
                failover_checks(run, options.only)
            else:
                steady_checks(run, options.only, issuer)
        finally:
            run.close()
            is_interrupted = sys.exc_info()[0] is not None
            if is_interrupted or results.count(FAIL) > earlier_failures:
                keep_logs(run)
    finally:
        cluster.down()
        if issuer:
            issuer.close()
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
