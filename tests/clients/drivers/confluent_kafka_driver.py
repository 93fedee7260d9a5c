"""Driver of confluent-kafka, Python's binding of a current librdkafka (see protocol.py)."""

import sys
import time

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
)
from confluent_kafka_member import Member
from protocol import CA, PASSWORD, RACK, TOKEN_URL, USER, Lacks, Record, Refused, event, row, seen, serve

ADMIN_LIMIT_S = 30
TRANSACTION_LIMIT_S = 60


def refused(error):
    if isinstance(error, KafkaException):
        error = error.args[0]
    return Refused(error.code(), f"{error.name()}: {error.str()}")


class Driver:
    def __init__(self, bootstrap):
        tls = {"security.protocol": "SSL", "ssl.ca.location": CA} if CA else {}
        if TOKEN_URL:
            tls |= {"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.method": "oidc"}
            tls |= {"sasl.oauthbearer.token.endpoint.url": TOKEN_URL, "sasl.oauthbearer.client.id": USER, "sasl.oauthbearer.client.secret": PASSWORD}
        elif USER:
            tls |= {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512"}
            tls |= {"sasl.username": USER, "sasl.password": PASSWORD}
        self.where = {"bootstrap.servers": bootstrap, **tls}
        self.admin = AdminClient(self.where)
        self.members: dict[str, Member] = {}

    def about(self):
        return {"version": f"{confluent_kafka.__version__} (librdkafka {confluent_kafka.libversion()[0]})"}

    # --- producing

    def _producer(self, **settings):
        return Producer({**self.where, "linger.ms": 2, **settings})

    def produce(self, topic, partition, records, compression="none", max_bytes=None):
        settings = {"compression.type": compression}
        if max_bytes:
            settings["message.max.bytes"] = max_bytes
        producer = self._producer(**settings)
        offsets, errors = [None] * len(records), []

        def delivered(place):
            def report(error, message):
                if error:
                    errors.append(error)
                else:
                    offsets[place] = message.offset()
            return report

        for place, record in enumerate(map(Record, records)):
            more = {"timestamp": record.timestamp} if record.timestamp else {}
            producer.produce(topic, record.value, record.key, partition, delivered(place), headers=record.headers, **more)
        producer.flush(30)
        if errors:
            raise refused(errors[0])
        return {"offsets": offsets}

    def stream(self, topic, partitions, count, interval_ms):
        producer = self._producer(**{"enable.idempotence": True, "linger.ms": 0})

        def report(place):
            def delivered(error, _message):
                if error:
                    event(failed=place, code=error.code(), message=error.str())
                else:
                    event(acked=place, at=time.time())
            return delivered

        for place in range(count):
            producer.produce(topic, str(place).encode(), None, place % partitions, report(place))
            next_at = time.monotonic() + interval_ms / 1000
            producer.poll(interval_ms / 1000)
            # poll returns as soon as it has served a delivery report.
            while (left := next_at - time.monotonic()) > 0:
                producer.poll(left)
        producer.flush(120)

    # --- consuming

    def _consumer(self, group, **settings):
        return Consumer({
            **self.where,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            # Frequent refreshes would hide a consumer that stays with a failed follower.
            **({"client.rack": RACK} if RACK else {"topic.metadata.refresh.interval.ms": 2000}),
            **settings,
        })

    def consume(self, topic, partition, start, count, timeout_ms, max_bytes=None):
        settings = {"fetch.message.max.bytes": max_bytes} if max_bytes else {}
        consumer = self._consumer("unused", **settings)
        place = TopicPartition(topic, partition)
        if start["at"] == "timestamp":
            place.offset = start["timestamp"]
            place = consumer.offsets_for_times([place], 10)[0]
        else:
            place.offset = {"start": OFFSET_BEGINNING, "end": OFFSET_END}.get(start["at"], start.get("offset"))
        consumer.assign([place])
        rows, deadline = [], time.monotonic() + timeout_ms / 1000
        while len(rows) < count and time.monotonic() < deadline:
            message = consumer.poll(0.1)
            if message is None:
                continue
            if message.error():
                raise refused(message.error())
            rows.append(row(message.offset(), message.timestamp()[1], message.key(), message.value(), message.headers() or []))
        consumer.close()
        return {"records": rows}

    def consume_to_end(self, topic: str, partition: int, timeout_ms: int) -> dict[str, object]:
        consumer = self._consumer("unused", **{"enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        rows, position, deadline = [], None, time.monotonic() + timeout_ms / 1000
        while position is None and time.monotonic() < deadline:
            message = consumer.poll(0.1)
            if message is None:
                continue
            if not message.error():
                rows.append(row(message.offset(), message.timestamp()[1], message.key(), message.value(), message.headers() or []))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                position = message.offset()
            else:
                raise refused(message.error())
        consumer.close()
        return {"records": rows, "position": position}

    @staticmethod
    def _spoken(protocol):
        """Older versions do not know the setting."""
        return {} if protocol == "classic" else {"group.protocol": protocol}

    def group(self, group, topic, session_ms, protocol="classic", values=False):
        timing = {"session.timeout.ms": session_ms, "heartbeat.interval.ms": session_ms // 6}
        # In the consumer protocol the broker says how often to heartbeat.
        consumer = self._consumer(group, **(self._spoken(protocol) or timing))
        held = set()

        def assigned(_consumer, partitions):
            held.update(part.partition for part in partitions)
            event(assigned=sorted(held))

        def revoked(_consumer, partitions):
            held.difference_update(part.partition for part in partitions)
            event(assigned=sorted(held))

        consumer.subscribe([topic], on_assign=assigned, on_revoke=revoked, on_lost=revoked)
        while not self.leave_wanted():
            messages = [m for m in consumer.consume(100, 0.1) if not m.error()]
            if messages:
                event(records=[seen(m.partition(), m.offset(), m.value(), values) for m in messages])
                try:
                    consumer.commit(asynchronous=False)
                except KafkaException as error:
                    event(commit_failed=refused(error).code)
        consumer.close()

    def group_read(self, group, topic, count, timeout_ms, protocol="classic"):
        consumer = self._consumer(group, **self._spoken(protocol))
        consumer.subscribe([topic])
        read, deadline = [], time.monotonic() + timeout_ms / 1000
        while len(read) < count and time.monotonic() < deadline:
            message = consumer.poll(0.1)
            if message is not None and not message.error():
                read.append([message.partition(), message.offset()])
                last = message
        if read:
            consumer.commit(last, asynchronous=False)
        consumer.close()
        return {"records": read}

    def follow(self, group: str, topic: str, commits_each_poll: bool) -> None:
        consumer = Consumer(self.where | {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": not commits_each_poll})
        consumer.subscribe([topic])

        while not self.leave_wanted():
            messages = consumer.consume(100, 0.5)
            for error in filter(None, (m.error() for m in messages)):
                event(error=str(error))

            if records := [seen(m.partition(), m.offset(), m.value(), True) for m in messages if not m.error()]:
                event(records=records)
                try:
                    if commits_each_poll:
                        consumer.commit(asynchronous=False)
                except KafkaException as error:
                    event(error=str(error))
        consumer.close()

    def member_start(self, member: str, **fields: object) -> None:
        self.members[member] = Member(self.where | {"topic.metadata.refresh.interval.ms": 2000}, member, **fields)
        self.members[member].start()

    def member_stop(self, member: str) -> None:
        self.members.pop(member).stop()

    # --- transactions

    def _transactional_producer(self, transactional_id, timeout_ms):
        producer = self._producer(**{"transactional.id": transactional_id, "transaction.timeout.ms": timeout_ms})
        producer.init_transactions(TRANSACTION_LIMIT_S)
        return producer

    def transact(self, transactional_id, topics, transactions, timeout_ms):
        try:
            producer = self._transactional_producer(transactional_id, timeout_ms)
            for transaction in transactions:
                producer.begin_transaction()
                for topic in topics:
                    producer.produce(topic, transaction["value"], partition=0)
                producer.flush(TRANSACTION_LIMIT_S)
                if transaction["hold"]:
                    event(holding=True)
                    while not self.leave_wanted():
                        time.sleep(0.02)
                end = producer.commit_transaction if transaction["commit"] else producer.abort_transaction
                end(TRANSACTION_LIMIT_S)
        except KafkaException as error:
            raise refused(error) from error

    def copy(self, transactional_id, group, topic, output, count, timeout_ms, session_ms):
        try:
            producer = self._transactional_producer(transactional_id, timeout_ms)
            consumer = self._consumer(group, **{"session.timeout.ms": session_ms, "heartbeat.interval.ms": 1000})
            consumer.subscribe([topic])
            while not self.leave_wanted():
                messages = [message for message in consumer.consume(count, 0.1) if not message.error()]
                if not messages:
                    continue
                producer.begin_transaction()
                for message in messages:
                    producer.produce(output, message.value(), partition=message.partition())
                ends = {message.partition(): message.offset() + 1 for message in messages}
                offsets = [TopicPartition(topic, partition, offset) for partition, offset in ends.items()]
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TRANSACTION_LIMIT_S)
                producer.commit_transaction(TRANSACTION_LIMIT_S)
                event(copied=len(messages))
            consumer.close()
        except KafkaException as error:
            raise refused(error) from error

    def read_isolated(self, topic, partition, isolation, count, timeout_ms, linger_ms):
        consumer = self._consumer("unused", **{"isolation.level": isolation})
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        values, deadline = [], time.monotonic() + timeout_ms / 1000
        while time.monotonic() < deadline:
            values += [message.value().decode() for message in consumer.consume(1000, 0.1) if not message.error()]
            if len(values) >= count:
                deadline = min(deadline, time.monotonic() + linger_ms / 1000)
        consumer.close()
        return {"values": values}

    # --- share groups; older versions lack the classes, so they are not imported by name

    def share_join(self, group: str, topic: str, count: int, record_limit: bool) -> None:
        if record_limit:
            raise Lacks("has no record limit for share consumers")
        settings = {"group.id": group, "share.acknowledgement.mode": "explicit", "max.poll.records": count}
        self.sharer = confluent_kafka.ShareConsumer(self.where | settings)
        self.sharer.subscribe([topic])

    def share_poll(self, timeout_ms: int) -> dict[str, object]:
        self.held = {}
        for message in self.sharer.poll(timeout_ms / 1000):
            if message.error():
                raise refused(message.error())
            self.held[message.partition(), message.offset()] = message
        return {"records": [
            {"partition": partition, "offset": offset, "deliveries": message.delivery_count(), "value": message.value().decode()}
            for (partition, offset), message in self.held.items()
        ]}

    def share_acknowledge(self, acknowledgements: list[dict]) -> dict[str, object]:
        for one in acknowledgements:
            if one["type"] == "renew":
                raise Lacks("cannot renew the locks of share consumers")
            self.sharer.acknowledge(self.held[one["partition"], one["offset"]], confluent_kafka.AcknowledgeType[one["type"].upper()])
        errors = {place.partition: refused(error) for place, error in self.sharer.commit_sync().items() if error is not None}
        return {"errors": [{"partition": partition, "code": error.code, "message": str(error)} for partition, error in errors.items()]}

    def share_close(self) -> None:
        self.sharer.close()

    def share_configure(self, group: str, configs: dict[str, str | None]) -> None:
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET)
            for name, value in configs.items()
        ]
        self._result(self.admin.incremental_alter_configs([ConfigResource("group", group, incremental_configs=entries)]))

    def share_configs(self, group: str) -> dict[str, object]:
        entries = self._result(self.admin.describe_configs([ConfigResource("group", group)]))[0]
        return {"configs": {name: entry.value for name, entry in entries.items()}}

    # --- administration

    @staticmethod
    def _result(futures):
        try:
            return [future.result(ADMIN_LIMIT_S) for future in futures.values()]
        except KafkaException as error:
            raise refused(error) from error

    def create_topic(self, topic, partitions, replication, configs):
        self._result(self.admin.create_topics([NewTopic(topic, partitions, replication, config=configs)]))

    def list_topics(self):
        return {"topics": list(self.admin.list_topics(timeout=10).topics)}

    def describe_topic(self, topic):
        parts = self.admin.list_topics(topic, timeout=10).topics[topic].partitions.values()
        return {"partitions": [{"index": p.id, "leader": p.leader, "replicas": p.replicas} for p in parts]}

    def describe_configs(self, topic):
        entries = self._result(self.admin.describe_configs([ConfigResource("topic", topic)]))[0]
        return {"configs": {name: entry.value for name, entry in entries.items()}}

    def alter_configs(self, topic, configs):
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in configs.items()]
        self._result(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)]))

    def add_partitions(self, topic, total):
        self._result(self.admin.create_partitions([NewPartitions(topic, total)]))

    def delete_topic(self, topic):
        self._result(self.admin.delete_topics([topic]))

    def delete_records(self, topic, partition, before):
        self._result(self.admin.delete_records([TopicPartition(topic, partition, before)]))

    def list_groups(self):
        listing = self.admin.list_consumer_groups().result(ADMIN_LIMIT_S)
        return {"groups": [group.group_id for group in listing.valid]}

    def describe_group(self, group):
        found = self._result(self.admin.describe_consumer_groups([group]))[0]
        return {"state": found.state.name, "members": len(found.members)}

    def delete_group(self, group):
        self._result(self.admin.delete_consumer_groups([group]))


serve(Driver(sys.argv[1]))
