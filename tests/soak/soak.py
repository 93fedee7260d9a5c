"""A cluster under load, and the steps that the faults and the schedule share: waiting, healing and auditing."""

import contextlib
import dataclasses
import json
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from launcher.cluster import attempts, check, until

from . import topics
from .auditor import Auditor
from .clients import Clients
from .drive import PowerCut
from .ledger import Audit, Ledger, Place
from .machines import NODES, Machines
from .output import say

# Six nodes may share two cores with other work.
LIMIT_S = 600


class Soak:
    def __init__(self, binary: str, directory: Path, seed: int, partitions: int, threads: int | None) -> None:
        self.directory = directory
        self.partitions = partitions
        self.rng = random.Random(seed)
        self.machines = Machines(binary, directory, threads, random.Random(self.rng.random()))
        self.ledger = Ledger(topics.places(partitions))
        self.counts: Counter[str] = Counter()
        self.clients: Clients | None = None
        self._auditor: Auditor | None = None

    def form_cluster(self) -> None:
        for disk in self.machines.disks.values():
            disk.format()
        self.machines.power_on(NODES)
        self.heal()

        for topic, count in topics.partition_counts(self.partitions).items():
            self.machines.run("topic", "create", topic, "--partitions", count, "--timeout", f"{LIMIT_S}s")
        self.heal()
        self._auditor = Auditor(self.machines.kafka_servers(), self.ledger)

    # --- waiting ----------------------------------------------------------------------------

    def supervise(self) -> None:
        self.machines.supervise()
        if self.clients:
            self.clients.check()

    def wait(self, condition: Callable[[], object], what: str, pause_s: float = 1) -> float:
        def holds() -> object:
            self.supervise()
            return condition()

        return until(holds, what, LIMIT_S, pause_s)

    def run_for(self, seconds: float, unless: Callable[[], object] = lambda: False) -> None:
        for _ in attempts(seconds, 0.1):
            self.supervise()
            if unless():
                return

    def ask(self, *arguments: object) -> Any:
        """Repeats a `floe` command until it succeeds, and returns its JSON output."""
        answer = None

        def has_answered() -> bool:
            nonlocal answer
            answer = self.machines.try_ask(*arguments)
            return answer is not None

        self.wait(has_answered, f"floe {' '.join(map(str, arguments))} succeeds")
        return answer

    def heal(self) -> float:
        return self.wait(self.machines.is_healthy, "all nodes are ready and all partitions are fully replicated")

    # --- clients ----------------------------------------------------------------------------

    def start_clients(self, with_groups: bool = True) -> None:
        assert self.clients is None
        self.clients = Clients(self.machines.kafka_servers(), self.ledger, random.Random(self.rng.random()))
        self.clients.start_writer()
        if with_groups:
            self.clients.start_groups()

    def stop_clients(self) -> None:
        """Unless `settle` came first, the writer abandons the records that are not acknowledged yet."""
        assert self.clients
        self.clients.is_stopping.set()
        self.wait(self.clients.have_stopped, "the clients have stopped", pause_s=0.1)
        self.clients.check()
        self.counts += self.clients.counts
        self.clients = None

    def settle(self) -> None:
        """Pauses the writer, and waits until all its records are acknowledged, consumed, copied and committed."""
        auditor = self._auditor
        assert self.clients and auditor
        accounts = self.ledger.accounts
        self.clients.writer.pause(True)
        self.wait(lambda: all(account.acknowledged == account.sent for account in accounts.values()), "all records are acknowledged", pause_s=0.2)

        consumed = [place for place in accounts if place.topic in topics.WRITTEN]
        self.wait(lambda: all(accounts[place].consumed == accounts[place].sent for place in consumed), "the groups have read all records", pause_s=0.2)
        self.wait(lambda: auditor.check_offsets() and all(map(self.ledger.has_caught_up, consumed)), "the groups have committed all records")

        for partition in range(topics.TRANSACTIONAL_PARTITIONS):
            self.ledger.acknowledge_copy(Place(topics.ORDERS, partition), Place(topics.COPIES, partition))

    def resume(self) -> None:
        assert self.clients
        self.clients.writer.pause(False)

    # --- checks -----------------------------------------------------------------------------

    def read_back(self, loss_floors: Mapping[Place, int] | None = None) -> Audit:
        """Compares all records and committed offsets with the ledger."""
        assert self._auditor
        audit = Audit(self.ledger, loss_floors or {})
        self._auditor.read(audit, self.supervise)
        audit.conclude()

        self.wait(self._auditor.check_offsets, "the committed offsets can be read")
        self.counts["audits"] += 1
        return audit

    def audit(self) -> None:
        """Checks the ledger and the nodes' resources, and trims the partitions. The writer stays paused."""
        auditor = self._auditor
        assert auditor
        begun = time.monotonic()
        self.settle()
        records = self.read_back().records
        usages = self.machines.sample_at_rest()

        starts = self.ledger.trim()
        self.wait(lambda: auditor.delete_before(starts), "old records are deleted")

        memory = " ".join(str(usage.memory_mib) for usage in usages)
        descriptors = " ".join(str(usage.descriptors) for usage in usages)
        say(f"  audited {records:,} records in {time.monotonic() - begun:.0f} s; MiB: {memory}; descriptors: {descriptors}")

    def audit_after_last_write(self) -> None:
        """Stops the clients and cuts all power, so that no later write can flush the records that were acknowledged last."""
        self.settle()
        self.stop_clients()
        self.machines.cut_power(NODES, PowerCut())
        self.machines.power_on(NODES)
        self.heal()

        records = self.read_back().records
        say(f"  audited {records:,} records after a power cut of all nodes that followed the last write")

    def verify_disks(self) -> None:
        """An audit reads only the leaders, so this stops the nodes and verifies the files of every replica."""
        self.machines.inspect()
        processes = dict(self.machines.nodes)
        for process in processes.values():
            process.terminate()

        for node, process in processes.items():
            status = process.wait(LIMIT_S)
            check(status == 0, f"node {node} has exited with status {status} after SIGTERM")
            command = [self.machines.binary, "log", "verify", str(self.machines.data_directory(node))]
            done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=LIMIT_S)
            check(done.returncode == 0, f"floe log verify has found damage on node {node}: {(done.stdout + done.stderr)[-1000:]}")
        self.machines.inspect()

    # --- the end ----------------------------------------------------------------------------

    def save_evidence(self) -> None:
        """Adds to the logs and the images that are in the directory anyway."""
        self.halt_clients()
        accounts = {str(place): dataclasses.asdict(account) for place, account in self.ledger.accounts.items()}
        (self.directory / "ledger.json").write_text(json.dumps(accounts, default=list))

        commands = {"kernel.log": ["dmesg"]}
        if self.machines.nodes:
            commands |= {"doctor.txt": self.machines.command("doctor"), "partitions.txt": self.machines.command("cluster", "partitions")}
        for name, command in commands.items():
            with (self.directory / name).open("wb") as output, contextlib.suppress(OSError, subprocess.TimeoutExpired):
                subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False, timeout=60)

        for process in self.machines.nodes.values():
            process.kill()
        for disk in self.machines.disks.values():
            disk.save()

    def halt_clients(self) -> None:
        if self.clients:
            self.clients.is_stopping.set()
