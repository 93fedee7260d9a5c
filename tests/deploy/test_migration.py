"""The procedure of docs/deploy/migration.md, from three Kafka brokers to a closed Floe cluster and back.

MirrorMaker runs with the files in packaging/migration. Only the addresses and credentials are added."""

# mypy: disable-error-code="import-not-found"

import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AclBinding, NewTopic
from drills.cluster import Cluster, until

from .kafka_site import LIMIT_S, Site
from .tools import PACKAGING, DeployTest, floe_binary, run

NODES = (1, 2, 3)
PASSWORD = "migration-password"
KAFKA_BOOTSTRAP = ",".join(f"127.0.0.1:{21000 + node}" for node in NODES)
BROKER = """
process.roles=broker,controller
node.id={node}
controller.quorum.voters=1@127.0.0.1:22001,2@127.0.0.1:22002,3@127.0.0.1:22003
listeners=PLAINTEXT://127.0.0.1:2100{node},CONTROLLER://127.0.0.1:2200{node}
controller.listener.names=CONTROLLER
log.dirs={data}
auto.create.topics.enable=false
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=8388608
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
TOPICS = {
    "orders": (3, {"retention.ms": "2592000000", "max.message.bytes": "500000"}),
    "customers": (2, {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}),
}
# MirrorMaker would copy only the first and the last of these.
ACLS = [
    ("TOPIC", "orders", "LITERAL", "User:billing", "*", "READ", "ALLOW"),
    ("TOPIC", "orders", "LITERAL", "User:billing", "*", "WRITE", "ALLOW"),
    ("GROUP", "bill", "PREFIXED", "User:billing", "*", "READ", "ALLOW"),
    ("TRANSACTIONAL_ID", "till", "LITERAL", "User:billing", "*", "WRITE", "ALLOW"),
    ("TOPIC", "customers", "LITERAL", "User:billing", "*", "ALL", "DENY"),
]


def java(*arguments: object) -> list[object]:
    return ["java", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", os.environ["FLOE_KAFKA_JARS"] + "/*", *arguments]


def values(label: str, count: int = 30) -> list[bytes | None]:
    return [f"{label}-{number}".encode() for number in range(count)]


def eventually(condition: Callable[[], bool], what: str) -> None:
    """Waits for a condition whose topics or groups may not exist yet."""

    def holds() -> bool:
        try:
            return condition()
        except (KafkaException, KeyError):
            return False

    until(holds, what, limit_s=240, pause_s=1)


class Migration(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.start_kafka()
        self.start_floe()

    def start_kafka(self) -> None:
        for node in NODES:
            file = self.directory / f"kafka-{node}.properties"
            file.write_text(BROKER.format(node=node, data=self.directory / f"kafka-{node}"))
            run(*java("kafka.tools.StorageTool", "format", "-t", "Zmxvew1pZ3JhdGlvbi10ZQ", "-c", file))
            self.spawn(f"kafka-{node}", *java("kafka.Kafka", file))
        self.kafka = Site({"bootstrap.servers": KAFKA_BOOTSTRAP})
        eventually(lambda: len(self.kafka.admin.list_topics(timeout=5).brokers) == len(NODES), "Kafka has started")

    def start_floe(self) -> None:
        password, first_user = self.directory / "password", self.directory / "first-user"
        password.write_text(PASSWORD)
        first_user.write_text(f"admin:{PASSWORD}")
        self.cluster = Cluster(str(floe_binary()), self.directory, 20000)
        self.cluster.settings += ["storage.journal_size=256 MiB", "access.closed=true", f"access.first_user_file={first_user}", "topics.auto_create=false"]
        self.cluster.client_options = ["--user", "admin", "--password-file", str(password)]
        self.addCleanup(self.cluster.end)
        self.cluster.start(*NODES)
        until(lambda: self.cluster.try_ask("user", "list") is not None, "the first user exists")
        self.cluster.run("user", "create", "billing", "--new-password-file", password)
        self.floe, self.floe_as_billing = self.floe_site("admin"), self.floe_site("billing")

    def floe_site(self, user: str) -> Site:
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}
        return Site({"bootstrap.servers": ",".join(self.cluster.address(node, "kafka") for node in NODES), **login})

    def properties(self, name: str) -> Path:
        additions = {
            "kafka.bootstrap.servers": KAFKA_BOOTSTRAP,
            "floe.bootstrap.servers": self.floe.settings["bootstrap.servers"],
            "floe.security.protocol": "SASL_PLAINTEXT",
            "floe.sasl.mechanism": "SCRAM-SHA-512",
            "floe.sasl.jaas.config": f'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="{PASSWORD}";',
        }
        file = self.directory / name
        file.write_text((PACKAGING / "migration" / name).read_text() + "".join(f"{key} = {value}\n" for key, value in additions.items()))
        return file

    def mirror(self, name: str, source: str, target: str) -> subprocess.Popen[bytes]:
        """Copies the ACLs, and starts MirrorMaker."""
        file = self.properties(name)
        run(*java(PACKAGING / "migration" / "CopyAcls.java", file, source, target))
        return self.spawn(name, *java("org.apache.kafka.connect.mirror.MirrorMaker", file))

    def await_copies(self, source: Site, target: Site) -> None:
        for topic, (partitions, configs) in TOPICS.items():
            records = source.read(topic)
            self.assertTrue(records)
            eventually(lambda: target.read(topic) == records, f"{topic} is copied")
            self.assertEqual([len(one.replicas) for one in target.topics()[topic].partitions.values()], [3] * partitions)
            self.assertLessEqual(configs.items(), target.configs(topic).items())
        eventually(lambda: target.acls() == source.acls(), "the ACLs are equal")

    def cut_over(self, source: Site, alias: str, target: Site, mirror: subprocess.Popen[bytes]) -> None:
        """The producers have stopped. The group `billing` reads the rest, and MirrorMaker stops when it has copied everything."""
        source.read("orders", "billing")
        self.await_copies(source, target)

        def mirrored() -> dict[int, int]:
            stored = [(json.loads(key)[1], json.loads(value or "{}")) for _, key, value, _, _ in target.read(f"mm2-offsets.{alias}.internal")]
            return {key["partition"]: value["offset"] + 1 for key, value in stored if key.get("topic") == "orders" and "group" not in key}

        eventually(lambda: mirrored() == source.end_offsets("orders"), "MirrorMaker has stored the last offsets")
        eventually(lambda: target.committed("billing") == target.end_offsets("orders"), "the group has no lag in the target cluster")
        mirror.terminate()
        mirror.wait(120)

    def fill_kafka(self) -> None:
        topics = [NewTopic(topic, partitions, 3, config=configs) for topic, (partitions, configs) in TOPICS.items()]
        for done in [*self.kafka.admin.create_topics(topics).values(), *self.kafka.admin.create_acls([AclBinding(*acl) for acl in ACLS]).values()]:
            done.result(LIMIT_S)
        eventually(lambda: TOPICS.keys() <= self.kafka.topics().keys() and len(self.kafka.acls()) == len(ACLS), "Kafka lists the topics and ACLs")
        # The aborted records and the markers make the offsets of the two clusters differ.
        self.kafka.write("orders", values("aborted"), "abort")
        self.kafka.write("orders", values("committed"), "commit")
        self.kafka.write("customers", [*values("customer"), None])
        for group in ("billing", "audit"):
            self.assertEqual(len(self.kafka.read("orders", group)), 30)

    def test_to_floe_and_back(self) -> None:
        self.fill_kafka()
        mirror = self.mirror("to-floe.properties", "kafka", "floe")
        self.await_copies(self.kafka, self.floe)
        self.kafka.write("orders", values("live"))
        self.cut_over(self.kafka, "kafka", self.floe, mirror)
        self.assertNotEqual(self.floe.end_offsets("orders"), self.kafka.end_offsets("orders"))

        # The application continues with its own user, and neither repeats nor skips a record.
        self.floe_as_billing.write("orders", values("on-floe"), "commit")
        self.assertCountEqual([record[2] for record in self.floe_as_billing.read("orders", "billing")], values("on-floe"))
        self.assertNotIn("customers", self.floe_as_billing.topics())
        # A group that had lag may repeat records, but skips none.
        self.assertLessEqual({*values("live"), *values("on-floe")}, {record[2] for record in self.floe.read("orders", "audit")})

        # The way back. Kafka rejects a topic with a setting that only Floe has.
        self.cluster.run("topic", "alter", "customers", "--set", "key.index.enable=true")
        for deleted in self.kafka.admin.delete_topics(list(TOPICS)).values():
            deleted.result(LIMIT_S)
        eventually(lambda: not TOPICS.keys() & self.kafka.topics().keys() and not self.kafka.committed("billing"), "Kafka has deleted the topics")
        self.cluster.run("acl", "add", "--allow", "billing", "--operation", "describe", "--cluster")
        mirror = self.mirror("to-kafka.properties", "floe", "kafka")
        self.floe.write("orders", values("last-on-floe"))
        self.cut_over(self.floe, "floe", self.kafka, mirror)
        self.kafka.write("orders", values("back"))
        self.assertCountEqual([record[2] for record in self.kafka.read("orders", "billing")], values("back"))
        self.assertEqual(len(self.kafka.read("orders")), 5 * 30)
