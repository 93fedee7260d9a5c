"""A leader is killed while share consumers of all clients accept records.

A record is identified by its partition and offset. The harness's producer is not idempotent, so the topic contains a batch
twice if the kill comes between its commit and its response.
"""

import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from ...clients import Client
from ...scenarios import check
from .group import LIMIT_S, LOCK_MS, Group, Worker

if TYPE_CHECKING:
    from ...run import Run

CELL = "queues: leader killed"
PARTITIONS, BATCH = 3, 5
# The kill comes after this many records. Afterwards, each partition gets as many again.
RECORDS = 200


class Crew:
    """Two consumers of one client, and the records that were written for them."""

    def __init__(self, run: "Run", client: Client) -> None:
        self.group, self.workers = Group(run, client), list[Worker]()
        self.written: set[str] = set()
        # The state before the kill: the confirmed accepts, and the number of each worker's deliveries.
        self.accepted_before: set[tuple[int, int]] = set()
        self.seen_before: list[int] = []
        self.failure: Exception | None = None

    def do(self, step: Callable[["Crew"], None]) -> None:
        """Keeps a failure for the crew's own cell, so that the other crews continue."""
        try:
            if not self.failure:
                step(self)
        except Exception as failure:
            self.failure = failure

    def prepare(self) -> None:
        # A record whose response was lost stays locked for this long.
        self.group.create({LOCK_MS: 5000}, PARTITIONS)
        self.workers = [Worker(self.group.join(count=BATCH)) for _ in range(2)]
        self.write(BATCH)
        self.await_delivery()

    def write(self, count: int = RECORDS) -> None:
        for _ in range(count // BATCH):
            for partition in range(PARTITIONS):
                values = [str(len(self.written) + number) for number in range(BATCH)]
                self.group.produce(*values, partition=partition)
                self.written.update(values)

    def write_until(self, killed: threading.Event) -> None:
        while not killed.is_set():
            self.write(BATCH)

    def note_state(self) -> None:
        self.accepted_before = {one.position for worker in self.workers for one in worker.confirmed}
        self.seen_before = [len(worker.received) for worker in self.workers]

    def await_delivery(self) -> None:
        wire, topic = self.group.wire, self.group.topic
        stored = {(partition, offset, value.decode()) for partition in range(PARTITIONS) for offset, value in wire.values(topic, partition)}
        lost = self.written - {value for _, _, value in stored}
        check(not lost, f"{len(lost)} acknowledged records are not in the topic: {sorted(lost)[:5]}")
        deadline = time.monotonic() + 2 * LIMIT_S
        while missing := stored - {(*one.position, one.value) for worker in self.workers for one in worker.received}:
            for worker in self.workers:
                worker.check()
            check(time.monotonic() < deadline, f"{len(missing)} of {len(stored)} records were not delivered, such as {min(missing)}")
            time.sleep(0.05)

    def verify(self) -> None:
        if self.failure:
            raise self.failure
        self.await_delivery()
        for worker in self.workers:
            worker.stop()
        again = sorted(self.accepted_before & {one.position for worker, seen in zip(self.workers, self.seen_before) for one in worker.received[seen:]})
        check(not again, f"{len(again)} records that were accepted before the kill were delivered again: {again[:5]}")
        # Kafka also confirms the accept of a consumer whose lock has expired, if another one has finished the record since.
        if self.group.run.cluster.native:
            accepts = Counter(one.position for worker in self.workers for one in worker.confirmed)
            twice = sorted(position for position, count in accepts.items() if count > 1)
            check(not twice, f"{len(twice)} records had two confirmed accepts: {twice[:5]}")


def run(run: "Run", clients: list[Client]) -> None:
    crews = [Crew(run, client) for client in clients]
    try:
        for crew in crews:
            crew.do(Crew.prepare)
        ready = [crew for crew in crews if not crew.failure]
        victim = run.topics.wire.leader(ready[0].group.topic, 0) if ready else 1
        with ThreadPoolExecutor(len(crews)) as pool:
            # The crews write and consume until the node is dead, however long the kill takes.
            killed = threading.Event()
            writing = [pool.submit(crew.do, partial(Crew.write_until, killed=killed)) for crew in crews]
            try:
                while not all(len(crew.written) > RECORDS or done.done() for crew, done in zip(crews, writing, strict=True)):
                    time.sleep(0.01)
                for crew in crews:
                    crew.note_state()
                run.cluster.kill(victim)
            finally:
                killed.set()
        try:
            for crew in crews:
                crew.do(Crew.write)
            for crew in crews:
                run.attempt(crew.group.client, CELL, crew.verify)
        finally:
            run.cluster.start(victim)
            run.topics.wire.leaders.clear()
    finally:
        for crew in crews:
            crew.group.close()
