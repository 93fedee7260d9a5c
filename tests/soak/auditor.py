"""Reads the records and the committed offsets back from the cluster for the ledger, and deletes old records."""

# mypy: disable-error-code="import-not-found"

import logging
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from launcher.cluster import check

from .clients import CALL_S, check_read_error, connection_settings, consumer_settings, place_of
from .ledger import Audit, Ledger, Place
from .topics import WRITTEN

READ_LIMIT_S = 300
# The end of a partition can still move after it was reached, because an open transaction hides later records until it ends.
PATIENCE_S = 30
BATCH_RECORDS = 2_000


class Auditor:
    def __init__(self, servers: str, ledger: Ledger) -> None:
        self.servers = servers
        self.ledger = ledger

    def check_offsets(self) -> bool:
        """Checks the groups' committed offsets, and returns whether all of them could be read."""
        return all([self._check_offsets_of(topic) for topic in WRITTEN])

    def _check_offsets_of(self, topic: str) -> bool:
        """A consumer that does not join the group asks, because librdkafka's admin client keeps asking a former coordinator."""
        floors = {place: account.committed_offset for place, account in self.ledger.accounts.items() if place.topic == topic}
        consumer = Consumer(consumer_settings(self.servers, topic))
        try:
            answer = consumer.committed([TopicPartition(*place) for place in floors], CALL_S)
        except KafkaException as error:
            logging.info("the offsets of the group %s are unavailable: %s", topic, error)
            return False
        finally:
            consumer.close()

        offsets = {place_of(item): max(item.offset, 0) for item in answer if not item.error}
        for place, offset in offsets.items():
            self.ledger.check_committed(place, offset, floors[place])
        return offsets.keys() == floors.keys()

    def read(self, audit: Audit, supervise: Callable[[], None]) -> None:
        """Reads every partition to its end."""
        settings = {"enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 200}
        consumer = Consumer(consumer_settings(self.servers, "auditor") | settings)
        consumer.assign([TopicPartition(*place, account.start_offset) for place, account in self.ledger.accounts.items()])
        unfinished = set(self.ledger.accounts)
        progressed_at = time.monotonic()

        while unfinished or (audit.missing() and time.monotonic() < progressed_at + PATIENCE_S):
            supervise()
            check(time.monotonic() < progressed_at + READ_LIMIT_S, f"{len(unfinished)} partitions cannot be read to their end: {', '.join(map(str, sorted(unfinished)[:5]))}")

            for message in consumer.consume(BATCH_RECORDS, 0.2):
                place = Place(message.topic(), message.partition())
                if not message.error():
                    audit.see(place, message.offset(), message.value())
                    unfinished.add(place)
                    progressed_at = time.monotonic()
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(place)
                    progressed_at = time.monotonic()
                else:
                    check_read_error(message)

        consumer.close()

    def delete_before(self, starts: dict[Place, int]) -> bool:
        """Returns whether all partitions were trimmed."""
        if not starts:
            return True

        admin = AdminClient(connection_settings(self.servers) | {"logger": logging.getLogger("clients")})
        answers = admin.delete_records([TopicPartition(*place, offset) for place, offset in starts.items()], request_timeout=3 * CALL_S)
        return not any([answer.exception() for answer in answers.values()])
