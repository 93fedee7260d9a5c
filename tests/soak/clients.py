"""The librdkafka clients of a soak: an idempotent writer, the members of two groups, and transactional copiers.

Each client has a thread, reports to the ledger, and outlasts every fault. An error that ends a thread fails the run.
"""

# mypy: disable-error-code="import-not-found"

import contextlib
import functools
import itertools
import logging
import queue
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from .ledger import LARGE_PARTITIONS, MARKER, Ledger, Place, Violation, record
from .topics import CLASSIC, CONSUMER, COPIES, ORDERS, WRITTEN

TICK_S = 0.25
# Every partition gets a record in this time.
ROUND_S = 10
# This bounds the writer's memory while partitions are unavailable.
UNACKNOWLEDGED_MAX = 8
MEMBERS = 2
COMMIT_INTERVAL_S = 2
# librdkafka waits for a coordinator, and then makes three attempts.
COMMIT_LIMIT_S = 60
CALL_S = 10
TRANSACTION_INTERVAL_S = 0.5
TRANSACTION_RECORDS_MAX = 50
ABORTED_SHARE = 0.2
# After a transaction that took longer, a request that librdkafka has repeated may still be under way.
SLOW_S = 1
# A consumer may report these errors only if records are damaged or gone.
READ_VIOLATIONS = (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE, KafkaError._BAD_MSG, KafkaError.INVALID_MSG)
CLASSIC_SETTINGS = {"session.timeout.ms": 10_000, "heartbeat.interval.ms": 1_000}


def connection_settings(servers: str) -> dict[str, object]:
    return {"bootstrap.servers": servers, "reconnect.backoff.max.ms": 1_000, "socket.timeout.ms": 15_000, "topic.metadata.refresh.interval.ms": 30_000}


def consumer_settings(servers: str, group: str) -> dict[str, object]:
    return connection_settings(servers) | {
        "group.id": group,
        "enable.auto.commit": False,
        "max.poll.interval.ms": 1000 * COMMIT_LIMIT_S,
        "isolation.level": "read_committed",
        "check.crcs": True,
        "queued.max.messages.kbytes": 16 << 10,
        "fetch.queue.backoff.ms": 20,
        "logger": logging.getLogger("clients"),
    }


def place_of(item: Any) -> Place:
    return Place(item.topic, item.partition)


def check_read_error(message: Any) -> None:
    error = message.error()
    if error.fatal() or error.code() in READ_VIOLATIONS:
        raise Violation(f"a consumer of {message.topic()}/{message.partition()} got the error: {error.str()}")


class Clients:
    """The threads of all clients, and what they share."""

    def __init__(self, servers: str, ledger: Ledger, rng: random.Random) -> None:
        self.servers = servers
        self.ledger = ledger
        self.counts: Counter[str] = Counter()
        self.is_stopping = threading.Event()
        self.writer = Writer(self, random.Random(rng.random()))
        self._rng = rng
        self._threads: list[threading.Thread] = []
        self._failures: list[Exception] = []

    def start_writer(self) -> None:
        self._spawn(self.writer.run)

    def start_groups(self) -> None:
        for number in range(MEMBERS):
            self._spawn(functools.partial(read_as_member, self, CLASSIC, CLASSIC_SETTINGS))
            self._spawn(functools.partial(read_as_member, self, CONSUMER, {"group.protocol": "consumer"}))
            self._spawn(Copier(self, f"copier-{number}", random.Random(self._rng.random())).run)

    def check(self) -> None:
        if self._failures:
            raise self._failures[0]

    def have_stopped(self) -> bool:
        return not any(thread.is_alive() for thread in self._threads)

    def _spawn(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as failure:
                self._failures.append(failure)

        # A call that waits for a failed cluster must not delay the end of the run.
        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()


class Writer:
    """Repeats each record until it is acknowledged, so that every outcome is known unless the writer is stopped."""

    def __init__(self, clients: Clients, rng: random.Random) -> None:
        self.clients = clients
        self.ledger = clients.ledger
        self._rng = rng
        self._lock = threading.Lock()
        self._is_paused = False

        places = [place for place in self.ledger.accounts if place.topic in WRITTEN]
        self._turns = itertools.cycle(places)
        self._turns_per_tick = max(1, round(len(places) * TICK_S / ROUND_S))
        self._large = [place for place in places if place.partition < LARGE_PARTITIONS]
        self._orders = [place for place in places if place.topic == ORDERS]

    def pause(self, is_paused: bool) -> None:
        """No record is sent after a call with True has returned."""
        with self._lock:
            self._is_paused = is_paused

    def run(self) -> None:
        settings = {"enable.idempotence": True, "delivery.timeout.ms": 0, "linger.ms": 5, "logger": logging.getLogger("clients")}
        producer = Producer(connection_settings(self.clients.servers) | settings)

        while not self.clients.is_stopping.wait(TICK_S):
            producer.poll(0)
            with self._lock:
                if not self._is_paused:
                    self._send(producer)

    def _send(self, producer: Any) -> None:
        busy = [self._rng.choice(self._large), self._rng.choice(self._orders)]
        for place in (*itertools.islice(self._turns, self._turns_per_tick), *busy):
            account = self.ledger.accounts[place]
            if account.sent - account.acknowledged < UNACKNOWLEDGED_MAX:
                number = self.ledger.send(place)
                report = functools.partial(self._delivered, place, number)
                producer.produce(place.topic, record(place, number), partition=place.partition, on_delivery=report)

    def _delivered(self, place: Place, number: int, error: Any, message: Any) -> None:
        if error:
            raise Violation(f"the record {number} of {place} was refused: {error.str()}")

        offset = message.offset()
        self.ledger.acknowledge(place, number, -1 if offset is None else offset)


class Member:
    """One consumer of a group. It keeps the records that it has read and not committed."""

    def __init__(self, clients: Clients, topic: str, settings: dict[str, Any]) -> None:
        self.ledger = clients.ledger
        self.uncommitted: dict[Place, list[int]] = {}
        self.positions: dict[Place, int] = {}
        self._floor_offsets: dict[Place, int] = {}

        # A fetch names hundreds of partitions, so the nodes should not answer one for every record.
        pace = {"fetch.min.bytes": 1 << 20, "fetch.wait.max.ms": 500, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(consumer_settings(clients.servers, topic) | pace | settings)
        self.consumer.subscribe([topic], on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._revoked)

    def poll(self, timeout_s: float) -> bool:
        """Returns whether a record has arrived."""
        message = self.consumer.poll(timeout_s)
        if message is None:
            return False
        if message.error():
            check_read_error(message)
            return False

        place = Place(message.topic(), message.partition())
        number = self.ledger.consume(place, message.offset(), message.value(), self._floor_offsets[place])
        self.uncommitted.setdefault(place, []).append(number)
        self.positions[place] = message.offset() + 1
        return True

    def offsets(self) -> list[Any]:
        return [TopicPartition(*place, self.positions[place]) for place in self.uncommitted]

    def confirm(self, offsets: list[Any]) -> None:
        for item in offsets:
            if not item.error:
                self.ledger.commit(place_of(item), item.offset)
                self.uncommitted.pop(place_of(item), None)

    def _assigned(self, _consumer: Any, items: list[Any]) -> None:
        for place in map(place_of, items):
            self._floor_offsets[place] = self.ledger.accounts[place].committed_offset

    def _revoked(self, _consumer: Any, items: list[Any]) -> None:
        for place in map(place_of, items):
            self.uncommitted.pop(place, None)


class Abandoned(KafkaException):  # type: ignore[misc]
    """A call has not returned, so its client must not be used again."""


def bounded(call: Callable[[], Any], limit_s: float = 2 * CALL_S) -> Any:
    """Makes a call that librdkafka may never finish, although it has no request in flight. A commit can wait forever after its
    coordinator has changed, and `send_offsets_to_transaction` ignores its timeout: https://github.com/confluentinc/librdkafka/issues/5511."""
    # The queue carries the error and not its exception, whose traceback would keep the client and its connections alive.
    outcomes: queue.SimpleQueue[Any] = queue.SimpleQueue()

    def run() -> None:
        try:
            outcomes.put(call())
        except KafkaException as failure:
            outcomes.put(failure.args[0])

    threading.Thread(target=run, daemon=True).start()
    try:
        outcome = outcomes.get(timeout=limit_s)
    except queue.Empty:
        raise Abandoned(KafkaError(KafkaError._TIMED_OUT, "librdkafka has not returned from a call")) from None

    if isinstance(outcome, KafkaError):
        raise KafkaException(outcome)
    return outcome


def read_as_member(clients: Clients, topic: str, settings: dict[str, Any]) -> None:
    """An abandoned member leaves its group when it has not polled for `max.poll.interval.ms`."""
    while not clients.is_stopping.is_set():
        member = Member(clients, topic, settings)
        try:
            while not clients.is_stopping.is_set():
                read_and_commit(clients, member, topic)
            bounded(member.consumer.close)
        except Abandoned:
            logging.info("a member of the group %s is abandoned", topic)
            clients.counts["abandoned members"] += 1


def read_and_commit(clients: Clients, member: Member, topic: str) -> None:
    commit_at = time.monotonic() + COMMIT_INTERVAL_S
    while time.monotonic() < commit_at:
        member.poll(TICK_S)
    if not member.uncommitted:
        return

    try:
        member.confirm(bounded(functools.partial(member.consumer.commit, offsets=member.offsets(), asynchronous=False), COMMIT_LIMIT_S))
        clients.counts[f"commits with the {topic} protocol"] += 1
    except Abandoned:
        raise
    except KafkaException as error:
        logging.info("a commit of the group %s has failed: %s", topic, error)


class Copier:
    """Copies the orders exactly once. Whatever becomes of a transaction, a new instance can resume at the committed offsets."""

    def __init__(self, clients: Clients, transactional_id: str, rng: random.Random) -> None:
        self.clients = clients
        self.transactional_id = transactional_id
        self._rng = rng

    def run(self) -> None:
        while not self.clients.is_stopping.is_set():
            member = Member(self.clients, ORDERS, CLASSIC_SETTINGS)
            try:
                while not self.clients.is_stopping.is_set():
                    self._run_instance(member)
            except KafkaException as error:
                logging.info("%s starts again: %s", self.transactional_id, error)
                self.clients.is_stopping.wait(TRANSACTION_INTERVAL_S)
            finally:
                with contextlib.suppress(Abandoned):
                    bounded(member.consumer.close)

    def _run_instance(self, member: Member) -> None:
        """In librdkafka's version of the protocol, a delayed request can affect the next transaction. An instance therefore
        ends after any sign of a repeated request, and its successor has a new epoch."""
        errors: list[object] = []
        settings = {"transactional.id": self.transactional_id, "transaction.timeout.ms": 20_000, "error_cb": errors.append, "logger": logging.getLogger("clients")}
        producer = Producer(connection_settings(self.clients.servers) | settings)
        producer.init_transactions(CALL_S)

        while not errors and not self.clients.is_stopping.wait(TRANSACTION_INTERVAL_S):
            while sum(map(len, member.uncommitted.values())) < TRANSACTION_RECORDS_MAX and member.poll(0):
                pass
            if not member.uncommitted:
                producer.poll(0)
                continue

            begun = time.monotonic()
            self._transact(producer, member, is_aborted=self._rng.random() < ABORTED_SHARE)
            if time.monotonic() - begun > SLOW_S:
                return

    def _transact(self, producer: Any, member: Member, is_aborted: bool) -> None:
        producer.begin_transaction()
        for source, numbers in member.uncommitted.items():
            for number in numbers:
                value = MARKER + b" aborted" if is_aborted else record(Place(COPIES, source.partition), number)
                producer.produce(COPIES, value, partition=source.partition)

        offsets = member.offsets()
        bounded(functools.partial(producer.send_offsets_to_transaction, offsets, member.consumer.consumer_group_metadata(), CALL_S))
        if is_aborted:
            # An abort discards the records that have not been sent.
            producer.flush(CALL_S)
            producer.abort_transaction(CALL_S)
            self.clients.counts["aborted transactions"] += 1
        else:
            producer.commit_transaction(CALL_S)
            member.confirm(offsets)
            self.clients.counts["committed transactions"] += 1
