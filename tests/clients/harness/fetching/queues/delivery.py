"""What a share consumer receives after each kind of acknowledgement, and after none."""

import base64
import time
from collections import Counter

from ...records import encoded
from ...scenarios import check
from ...transactions.basics import step
from .group import DELIVERY_LIMIT, LIMIT_S, LOCK_MS, Delivery, Group, Worker

INVALID_RECORD_STATE = 121
BACKOFF_MS, BACKOFF_MAX_MS = "share.retry.backoff.ms", "share.retry.backoff.max.ms"
HOUR_MS = 3_600_000
RENEWAL_INTERVAL_S = 0.2
# A broker may round its timers to milliseconds.
ROUNDING_S = 0.01


def each_record_once(group: Group) -> None:
    """There are more consumers than partitions, and all of them receive records."""
    group.create(partitions=2)
    workers = [Worker(group.join(count=5)) for _ in range(3)]
    written: list[str] = []
    deadline = time.monotonic() + LIMIT_S
    while len(written) < 300 or not all(worker.confirmed for worker in workers):
        check(time.monotonic() < deadline, f"the consumers received {[len(worker.received) for worker in workers]} records")
        for partition in range(2):
            values = [str(len(written) + number) for number in range(5)]
            group.produce(*values, partition=partition)
            written += values
        # The backlog stays small, so that the first consumer does not finish it before the others have joined.
        while len(written) - sum(len(worker.confirmed) for worker in workers) > 50 and time.monotonic() < deadline:
            for worker in workers:
                worker.check()
            time.sleep(0.01)
    while sum(len(worker.confirmed) for worker in workers) < len(written) and time.monotonic() < deadline:
        time.sleep(0.01)
    for worker in workers:
        worker.stop()
        check(worker.confirmed == worker.received, f"{len(worker.received) - len(worker.confirmed)} accepts failed")
    received = [one for worker in workers for one in worker.received]
    check(Counter(one.value for one in received) == Counter(written), f"{len(received)} deliveries of {len(written)} records")
    check({one.deliveries for one in received} == {1}, "a delivery count is not 1")


def assignment(group: Group) -> None:
    """Two consumers get one partition each, and the one that stays takes over the other's."""
    group.create(partitions=2)
    workers = [Worker(group.join(count=5)) for _ in range(2)]
    deadline = time.monotonic() + LIMIT_S

    def reader_of(partition: int) -> Worker:
        value = str(time.monotonic_ns())
        group.produce(value, partition=partition)
        while True:
            check(time.monotonic() < deadline, "the partitions were not divided among the consumers")
            for worker in workers:
                worker.check()
                if any(one.value == value for one in worker.confirmed):
                    return worker
            time.sleep(0.01)

    # Consumers that both had both partitions would take turns in each.
    while True:
        first, second = ({reader_of(partition) for _ in range(10)} for partition in range(2))
        if first.isdisjoint(second):
            break

    leaving = workers.pop()
    leaving.stop()
    leaving.consumer.close()
    for partition in range(2):
        reader_of(partition)
    workers[0].stop()


def starts_at_the_end(group: Group) -> None:
    """By default, a group receives only what is written after it has subscribed."""
    group.create({"share.auto.offset.reset": "latest"})
    group.produce("old")
    consumer, deadline = group.join(), time.monotonic() + LIMIT_S
    while not (records := consumer.poll()):
        check(time.monotonic() < deadline, "no new record arrived")
        group.produce("new")
    check({one.value for one in records} == {"new"}, f"received {records}")


def release(group: Group) -> None:
    group.create({DELIVERY_LIMIT: 4})
    group.produce("good", "bad", "fine")
    consumer = group.join()
    taken = consumer.take(6, lambda one: "release" if one.value == "bad" else "accept")
    found = sorted((one.value, one.deliveries) for one in taken)
    check(found == [("bad", 1), ("bad", 2), ("bad", 3), ("bad", 4), ("fine", 1), ("good", 1)], f"the deliveries were {found}")
    group.expect_drained(consumer)


def close_releases(group: Group) -> None:
    """Closing a consumer frees its records without waiting for their locks, which outlast the check."""
    group.create({LOCK_MS: HOUR_MS if group.run.cluster.native else 60_000})
    group.produce("one", "two")
    first = group.join()
    first.receive()
    first.close()
    found = [(one.value, one.deliveries) for one in group.join().take(2)]
    check(found == [("one", 2), ("two", 2)], f"the second consumer received {found}")


def dead_letters(group: Group) -> None:
    """One record is rejected, and one reaches the delivery limit."""
    letters = group.topics.create("dlq.jobs", 1, {"errors.deadletterqueue.group.enable": "true"})
    group.create({DELIVERY_LIMIT: 2, "errors.deadletterqueue.topic.name": letters, "errors.deadletterqueue.copy.record.enable": "true"})
    kinds = {"good": "accept", "invalid": "reject", "failing": "release"}
    records = [{"key": encoded(f"key of {value}".encode()), "value": encoded(value.encode()), "headers": [["trace", encoded(b"7")]]} for value in kinds]
    group.admin.call("produce", topic=group.topic, partition=0, records=records)
    consumer = group.join()
    consumer.take(4, lambda one: kinds[one.value])
    found = group.admin.call("consume", topic=letters, partition=0, start={"at": "start"}, count=2, timeout_ms=LIMIT_S * 1000)["records"]
    by_value = {_text(letter["value"]): letter for letter in found}
    check(set(by_value) == {"invalid", "failing"}, f"the dead letters are {list(by_value)}")
    for value, offset, deliveries in (("invalid", 1, 1), ("failing", 2, 2)):
        check(_text(by_value[value]["key"]) == f"key of {value}", f"the dead letter has the key {_text(by_value[value]['key'])}")
        headers = {name: _text(content) for name, content in by_value[value]["headers"]}
        origin = {"topic": group.topic, "partition": "0", "offset": str(offset), "group": group.name, "delivery.count": str(deliveries)}
        expected = {f"__dlq.errors.{name}": content for name, content in origin.items()}
        check(expected.items() <= headers.items() and headers.get("__dlq.errors.message"), f"the headers of {value} are {headers}")
        # Floe also keeps the record's own headers, and identifies the topic for a redrive.
        if group.run.cluster.native:
            check(headers.get("trace") == "7" and "floe.topic.id" in headers, f"the headers of {value} are {headers}")
    group.expect_drained(consumer)
    check(group.wire.end_offset(letters, 0) == 2, "there are more than two dead letters")


def _text(content: str | None) -> str | None:
    return None if content is None else base64.b64decode(content).decode(errors="replace")


def reject(group: Group) -> None:
    """Without a dead-letter topic, a rejected record is discarded."""
    group.create()
    group.produce("invalid")
    consumer = group.join()
    consumer.take(1, "reject")
    group.expect_drained(consumer)


def lock_expires(group: Group) -> None:
    lock_s = 2
    group.create({LOCK_MS: lock_s * 1000, DELIVERY_LIMIT: 10})
    slow = group.join()
    group.expect_drained(slow)
    began = time.monotonic()
    group.produce("slow")
    held = slow.receive()
    (again,) = group.join().receive()
    check(time.monotonic() - began >= lock_s - ROUNDING_S, "the record was delivered again while it was locked")
    # A client that fetches ahead may have taken the second delivery too.
    check(again.value == "slow" and again.deliveries >= 2, f"the second consumer received {again}")
    errors = slow.try_acknowledge(held, "accept")
    check(errors == {0: INVALID_RECORD_STATE}, f"the late accept had the errors {errors}")


def renew(group: Group) -> None:
    """A consumer keeps a record for twice the lock duration while another one polls."""
    lock_s = 4
    group.create({LOCK_MS: lock_s * 1000})
    group.produce("long")
    holder, other_driver = group.join(), group.open()
    held = holder.receive()
    holder.acknowledge(held, "renew")
    other, end = Worker(group.join(driver=other_driver)), time.monotonic() + 2 * lock_s
    while True:
        # The Java client returns a renewed record from the next poll, whereas franz-go would accept it.
        if group.client.name == "java":
            check(holder.receive() == held, "the renewed record has changed")
        if time.monotonic() > end:
            break
        holder.acknowledge(held, "renew")
        time.sleep(RENEWAL_INTERVAL_S)
    holder.acknowledge(held, "accept")
    other.stop()
    check(not other.received, f"another consumer received {other.received}")


def record_limit(group: Group) -> None:
    """A fetch locks only a part of a batch, so another consumer receives the rest."""
    group.create()
    values = [f"{number:02}" for number in range(20)]
    group.produce(*values)
    first = group.join(count=3, record_limit=True)
    held = first.receive()
    check([one.value for one in held] == values[:3], f"the first poll returned {held}")
    second, rest = group.join(count=3, record_limit=True), list[Delivery]()
    while not rest or rest[-1].value != values[-1]:
        records = second.take(1)
        check(len(records) <= 3, f"a poll returned {len(records)} records")
        rest += records
    first.acknowledge(held, "accept")
    # If a poll of the Java client begins just as a response arrives, the client fetches once more.
    if rest[0].value == values[6]:
        rest = first.take(3) + rest
    check([(one.value, one.deliveries) for one in rest] == [(value, 1) for value in values[3:]], f"after the first poll came {rest}")


def read_committed(group: Group) -> None:
    group.create({"share.isolation.level": "read_committed"})
    steps = [step("first"), step("aborted", commit=False), step("second"), step("open", hold=True)]
    writer = group.open()
    writer.start("transact", transactional_id=group.name, topics=[group.topic], transactions=steps, timeout_ms=5 * LIMIT_S * 1000)
    writer.await_events(lambda events: {"holding": True} in events, LIMIT_S, "the transactions write their records")
    group.produce("behind")
    consumer = group.join()
    consumer.expect("first", "second")
    early = consumer.poll(1000)
    check(not early, f"received {early} while a transaction was open")
    writer.leave()
    consumer.expect("open", "behind")
    group.expect_drained(consumer)


def backoff(group: Group) -> None:
    """The pause doubles, ends at its maximum, and delays no other record. Kafka has no backoff."""
    group.create({BACKOFF_MS: 250, DELIVERY_LIMIT: 30})
    group.produce("failing")
    consumer = group.join()
    held = consumer.receive()
    for deliveries, pause_s in ((2, 0.25), (3, 0.5), (4, 1.0)):
        began = time.monotonic()
        consumer.acknowledge(held, "release")
        held = consumer.receive()
        waited_s = time.monotonic() - began
        check([one.deliveries for one in held] == [deliveries], f"delivery {deliveries} was {held}")
        check(waited_s >= pause_s - ROUNDING_S, f"delivery {deliveries} came after {waited_s:.3f} s of a backoff of {pause_s} s")
    # Without the maximum, the last of these pauses would take hours.
    group.configure({BACKOFF_MS: "10", BACKOFF_MAX_MS: "20"})
    consumer.acknowledge(held, "release")
    consumer.take(20, "release")
    consumer.take(1)
    group.configure({BACKOFF_MS: str(HOUR_MS)})
    group.produce("waiting")
    consumer.take(1, "release")
    group.expect_drained(consumer)


def key_order(group: Group) -> None:
    """A record follows the outcome of the previous one with its key, whichever consumer has that. Kafka has no such setting."""
    group.create({"share.key.ordering.enable": "true", LOCK_MS: HOUR_MS})
    keys = ["slow", *(str(number * number % 11) for number in range(60)), "slow"]
    group.wire.produce(group.topic, 0, [b"job"] * len(keys), [key.encode() for key in keys])
    consumer = group.join()
    accepted: set[int] = set()

    def receive() -> list[Delivery]:
        records = consumer.receive()
        for one in records:
            unfinished = [offset for offset in range(one.offset + 1) if keys[offset] == keys[one.offset] and offset not in accepted]
            check(unfinished == [one.offset], f"received {one} while {unfinished} of its key were unfinished")
        return records

    def outcome(one: Delivery) -> str:
        """The first record fails until the other keys are finished, and every third one fails once."""
        is_slow = one.offset == 0 and len(accepted) < len(keys) - 2
        return "release" if is_slow or (one.offset % 3 == 1 and one.deliveries == 1) else "accept"

    group.configure({DELIVERY_LIMIT: "1000"})
    while len(accepted) < len(keys):
        records = receive()
        consumer.acknowledge(records, outcome)
        accepted |= {one.offset for one in records if outcome(one) == "accept"}

    group.wire.produce(group.topic, 0, [b"first"], [b"a"])
    held = consumer.receive()
    rival = group.join()
    group.wire.produce(group.topic, 0, [b"second"], [b"a"])
    early = rival.poll(2000)
    check(not early, f"received {early} while another consumer held the previous record of its key")
    consumer.close()
    check([one.value for one in held + rival.take(2)] == ["first", "first", "second"], "the retry did not come first")


CELLS = {
    "queues: each record to one consumer": each_record_once,
    "queues: assignment": assignment,
    "queues: start at the end": starts_at_the_end,
    "queues: release up to the delivery limit": release,
    "queues: closing releases": close_releases,
    "queues: reject": reject,
    "queues: dead letters": dead_letters,
    "queues: lock expiry": lock_expires,
    "queues: renew": renew,
    "queues: record limit": record_limit,
    "queues: read_committed": read_committed,
}
FLOE_CELLS = {"queues: backoff": backoff, "queues: order of keys": key_order}
