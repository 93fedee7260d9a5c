"""The procedure of docs/deploy/mirrormaker.md, from three Kafka brokers to a secured Floe cluster and back.

One test runs every command of the page, and the other injects faults. MirrorMaker uses the files in packaging/migration, with the page's additions."""

# mypy: disable-error-code="import-not-found"

import os
import random
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AclBinding, AclBindingFilter, NewTopic
from launcher.cluster import until

from .kafka_site import LIMIT_S, NOT_YET_KNOWN, Site
from .page import PASSWORD, Page, client_settings, secured_cluster, start
from .tools import PACKAGING, DeployTest, run

NODES = (1, 2, 3)
KAFKA_BOOTSTRAP = ",".join(f"127.0.0.1:{21000 + node}" for node in NODES)
BROKER = """
process.roles=broker,controller
node.id={node}
controller.quorum.voters=1@127.0.0.1:22001,2@127.0.0.1:22002,3@127.0.0.1:22003
listeners=PLAINTEXT://127.0.0.1:2100{node},CONTROLLER://127.0.0.1:2200{node}
controller.listener.names=CONTROLLER
log.dirs={data}
log.retention.hours=1000
auto.create.topics.enable=false
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=8388608
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
JAVA_OPTIONS = "-Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
# Maven has Kafka's jars, but not the scripts that start these classes.
SCRIPTS = {
    "connect-mirror-maker": "org.apache.kafka.connect.mirror.MirrorMaker",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
}
# The partition count and the settings of the topics that are copied in both directions.
TOPICS = {
    "orders": (3, {"max.message.bytes": "500000"}),
    "customers.replica": (2, {"cleanup.policy": "compact", "min.compaction.lag.ms": "3600000"}),
    "events": (1, {"max.message.bytes": "4000000"}),
}
# Floe would reject the topic `events` or its old records, or change their timestamps.
NOT_COPIED = {"min.insync.replicas": "3", "message.timestamp.before.max.ms": "1", "message.timestamp.type": "LogAppendTime"}
RENAMED = "device-heartbeats"
GROUPS = ("billing", "connect-audit")
# MirrorMaker would copy only the first and the last of these.
ACLS = [
    ("TOPIC", "orders", "LITERAL", "User:billing", "*", "READ", "ALLOW"),
    ("TOPIC", "orders", "LITERAL", "User:billing", "*", "WRITE", "ALLOW"),
    ("GROUP", "bill", "PREFIXED", "User:billing", "*", "READ", "ALLOW"),
    ("TRANSACTIONAL_ID", "till", "LITERAL", "User:billing", "*", "WRITE", "ALLOW"),
    ("TOPIC", "customers.replica", "LITERAL", "User:billing", "*", "ALL", "DENY"),
]
REJECTED_ACL = ("TOPIC", "orders", "LITERAL", "User:ANONYMOUS", "*", "READ", "DENY")


def java(*arguments: object) -> list[object]:
    return ["java", *JAVA_OPTIONS.split(), "-cp", os.environ["FLOE_KAFKA_JARS"] + "/*", *arguments]


def values(label: str, count: int = 30) -> list[bytes | None]:
    return [f"{label}-{number}".encode() for number in range(count)]


def eventually(condition: Callable[[], bool], what: str) -> None:
    """Waits for a condition whose topics or groups may not exist yet."""
    until(condition, what, limit_s=240, pause_s=1, ignoring=NOT_YET_KNOWN)


class Migration(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.start_kafka()
        self.start_floe()
        self.open_page()

    def start_kafka(self) -> None:
        for node in NODES:
            file = self.directory / f"kafka-{node}.properties"
            file.write_text(BROKER.format(node=node, data=self.directory / f"kafka-{node}"))
            run(*java("kafka.tools.StorageTool", "format", "-t", "Zmxvew1pZ3JhdGlvbi10ZQ", "-c", file))
            self.spawn(f"kafka-{node}", *java("kafka.Kafka", file))
        self.kafka = Site({"bootstrap.servers": KAFKA_BOOTSTRAP})
        eventually(lambda: len(self.kafka.admin.list_topics(timeout=5).brokers) == len(NODES), "Kafka has started")

    def start_floe(self) -> None:
        self.cluster = secured_cluster(self.directory, NODES, "topics.auto_create=false")
        self.cluster.tests_failover = True
        self.addCleanup(self.cluster.end)
        self.cluster.give_own_disk(2)
        start(self.cluster, NODES)
        self.cluster.run("user", "create", "billing", "--new-password-file", self.directory / "password")
        self.floe, self.floe_as_billing = (Site(client_settings(self.cluster, user)) for user in ("admin", "billing"))

    def kafka_home(self) -> Path:
        home = self.directory / "kafka"
        (home / "bin").mkdir(parents=True)
        (home / "libs").symlink_to(os.environ["FLOE_KAFKA_JARS"])
        for name, main in SCRIPTS.items():
            script = home / "bin" / f"{name}.sh"
            script.write_text(f'#!/bin/sh\nexec java -cp "$KAFKA_HOME/libs/*" {main} "$@"\n')
            script.chmod(0o755)
        return home

    def open_page(self) -> None:
        """Creates the files that the page's commands read."""
        addresses = {"kafka1:9092": KAFKA_BOOTSTRAP, "db1:9092": self.floe.settings["bootstrap.servers"]}
        environment = {"KAFKA_HOME": str(self.kafka_home()), "JAVA_TOOL_OPTIONS": JAVA_OPTIONS}
        self.page = Page("mirrormaker.md", self.cluster, {"kafka1:9092": KAFKA_BOOTSTRAP, 'password="..."': f'password="{PASSWORD}"'}, environment)
        login, producer = self.page.blocks("properties")
        for program in (PACKAGING / "migration").glob("*.java"):
            shutil.copy(program, self.directory)
        for target in ("floe", "kafka"):
            text = (PACKAGING / "migration" / f"to-{target}.properties").read_text()
            for example, actual in addresses.items():
                text = text.replace(example, actual)
            (self.directory / f"to-{target}.properties").write_text("\n".join([text, login, producer.replace("floe.", f"{target}.")]))

    def fill_kafka(self) -> None:
        topics = [NewTopic(topic, count, 3, config={**configs, **(NOT_COPIED if topic == "events" else {})}) for topic, (count, configs) in TOPICS.items()]
        acls = [AclBinding(*acl) for acl in [*ACLS, REJECTED_ACL]]
        for done in [*self.kafka.admin.create_topics([*topics, NewTopic(RENAMED, 1, 3)]).values(), *self.kafka.admin.create_acls(acls).values()]:
            done.result(LIMIT_S)
        self.page.run("kafka-configs.sh")
        eventually(lambda: TOPICS.keys() <= self.kafka.topics().keys() and len(self.kafka.acls()) == len(acls), "Kafka lists the topics and ACLs")
        # The aborted records and the markers make the offsets of the two clusters differ.
        self.kafka.write("orders", values("aborted"), "abort")
        self.kafka.write("orders", values("committed"), "commit")
        self.kafka.write("customers.replica", [*values("customer"), None])
        self.kafka.write("events", [*values("event"), random.Random(1).randbytes(2 << 20)])
        for group in GROUPS:
            self.assertEqual(len(self.kafka.read("orders", group)), 30)
        # Each partition has ten aborted records and a marker, so this group has read half of the committed records.
        self.kafka.commit("lagging", "orders", 16)

    def check_rejected_acl(self) -> None:
        done = subprocess.run(self.page.command("CopyAcls.java to-floe"), capture_output=True, text=True, timeout=300)
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertRegex(done.stderr, "NOT copied .*User:ANONYMOUS")
        self.assertEqual(["DENY" in acl for acl in self.floe.acls()], [True])
        [deleted] = self.kafka.admin.delete_acls([AclBindingFilter(*REJECTED_ACL)]).values()
        self.assertEqual(len(deleted.result(LIMIT_S)), 1)

    def mirror(self, source: Site, target: Site, name: str) -> subprocess.Popen[bytes]:
        """Copies the ACLs, starts MirrorMaker, and changes a setting once the existing records are copied."""
        self.page.run(f"CopyAcls.java {name}")
        eventually(lambda: target.acls() == source.acls(), "the ACLs are equal")
        mirror = self.spawn(name, *self.page.command(f"connect-mirror-maker.sh {name}"))
        self.await_copies(source, target)
        source.set_config("orders", "retention.bytes", str(int(target.configs("orders")["retention.bytes"]) + (1 << 30)))
        return mirror

    def await_copies(self, source: Site, target: Site) -> None:
        for topic, (partitions, configs) in TOPICS.items():
            records = source.read(topic)
            self.assertTrue(records)
            eventually(lambda: target.read(topic) == records, f"{topic} is copied")
            self.assertEqual([len(one.replicas) for one in target.topics()[topic].partitions.values()], [3] * partitions)
            self.assertLessEqual(configs.items(), target.configs(topic).items())
        self.assertEqual(target.configs("orders")["retention.ms"], "2592000000")

    def check_copy(self, name: str) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self.page.command(f"CheckCopy.java {name}"), capture_output=True, text=True, timeout=300)
        self.assertRegex(done.stdout, "INCOMPLETE" if done.returncode else "the copy is complete", done.stderr)
        return done

    def drain(self, source: Site, target: Site, name: str) -> None:
        """The producers have stopped. The group `billing` reads the rest, and MirrorMaker copies it."""
        source.read("orders", "billing")
        eventually(lambda: target.configs("orders")["retention.bytes"] == source.configs("orders")["retention.bytes"], "the changed setting is copied")
        eventually(lambda: self.check_copy(name).returncode == 0, "the copy is complete")
        for topic in TOPICS:
            self.assertEqual(target.read(topic), source.read(topic))
        self.assertEqual(target.committed("billing"), target.end_offsets("orders"))

    def move_to_floe(self) -> None:
        mirror = self.mirror(self.kafka, self.floe, "to-floe")
        for group in GROUPS:
            eventually(lambda: self.floe.committed(group) == self.floe.end_offsets("orders"), f"the offsets of {group} are translated")
        self.kafka.write("orders", values("live"))
        self.drain(self.kafka, self.floe, "to-floe")
        mirror.terminate()
        mirror.wait(120)
        self.assertNotEqual(self.floe.end_offsets("orders"), self.kafka.end_offsets("orders"))
        self.assertEqual([topic for topic in self.floe.topics() if RENAMED in topic], [f"kafka.{RENAMED}"])
        self.assertEqual(self.floe.configs("events")["retention.ms"], "604800000")
        self.assertFalse(NOT_COPIED.items() & self.floe.configs("events").items())
        self.page.run("floe topic alter")
        self.assertEqual(self.floe.configs("events")["message.timestamp.type"], "LogAppendTime")

    def run_on_floe(self) -> None:
        # The application continues with its own user, and neither repeats nor skips a record.
        self.floe_as_billing.write("orders", values("on-floe"), "commit")
        self.assertCountEqual([record[2] for record in self.floe_as_billing.read("orders", "billing")], values("on-floe"))
        self.assertNotIn("customers.replica", self.floe_as_billing.topics())
        # A group that had lag may repeat records, but skips none.
        newer = {*values("live"), *values("on-floe")}
        self.assertEqual({record[2] for record in self.floe.read("orders", "connect-audit")}, newer)
        self.assertLessEqual({*values("committed")[15:], *newer}, {record[2] for record in self.floe.read("orders", "lagging")})
        # Kafka would reject a topic with a setting that only Floe has.
        self.cluster.run("topic", "alter", "customers.replica", "--set", "key.index.enable=true")
        self.cluster.run("acl", "add", "--allow", "billing", "--operation", "describe", "--cluster")

    def return_to_kafka(self) -> None:
        for deleted in self.kafka.admin.delete_topics([*TOPICS, RENAMED]).values():
            deleted.result(LIMIT_S)
        eventually(lambda: not TOPICS.keys() & self.kafka.topics().keys() and not self.kafka.committed("billing"), "Kafka has deleted the topics")
        mirror = self.mirror(self.floe, self.kafka, "to-kafka")
        self.floe.write("orders", values("last-on-floe"))
        self.drain(self.floe, self.kafka, "to-kafka")
        mirror.terminate()
        mirror.wait(120)
        self.assertFalse([topic for topic in self.kafka.topics() if RENAMED in topic])
        self.kafka.write("orders", values("back"))
        self.assertCountEqual([record[2] for record in self.kafka.read("orders", "billing")], values("back"))
        self.assertEqual(len(self.kafka.read("orders")), 5 * 30)

    def test_to_floe_and_back(self) -> None:
        for step in (self.fill_kafka, self.check_rejected_acl, self.move_to_floe, self.run_on_floe, self.return_to_kafka):
            print(step.__name__, end=" ", flush=True)
            step()
        self.assertEqual(self.page.unused, [])

    def write_transactions(self, label: str, count: int) -> None:
        """The partitions end with aborted records."""
        self.kafka.write("orders", values(label, count), "commit")
        self.kafka.write("orders", values("aborted", count // 4), "abort")

    def copy_despite_faults(self) -> subprocess.Popen[bytes]:
        """A node is down from the start, another one's disk fills up, and MirrorMaker is killed."""
        self.cluster.kill(3)
        mirror = self.spawn("killed", *self.page.command("connect-mirror-maker.sh to-floe"))
        eventually(lambda: sum(self.floe.end_offsets("orders").values()) > 0, "the copy has begun")
        mirror.kill()
        mirror.wait()
        mirror = self.spawn("restarted", *self.page.command("connect-mirror-maker.sh to-floe"))
        with self.cluster.full_disk(2):
            self.write_transactions("during", 30_000)
            eventually(lambda: "disk is full" in subprocess.run(self.cluster.command("doctor"), capture_output=True, text=True).stdout, "the disk is full")
            eventually(lambda: sum(self.floe.end_offsets("orders").values()) > 120_000, "the copy continues")
        self.cluster.start(3)
        return mirror

    def test_a_large_copy_survives_faults_and_a_failed_task_is_noticed(self) -> None:
        topics = [NewTopic("orders", 3, 3), NewTopic("customers", 2, 3, config={"cleanup.policy": "compact"}), NewTopic("keyless", 1, 3)]
        for done in self.kafka.admin.create_topics(topics).values():
            done.result(LIMIT_S)
        eventually(lambda: len(self.kafka.topics()) == len(topics), "Kafka lists the topics")
        self.write_transactions("before", 120_000)
        self.kafka.write("customers", values("customer", 10_000))
        self.kafka.write("customers", [None] * 2_500)
        orders = self.kafka.read("orders", "billing")
        mirror = self.copy_despite_faults()
        orders = sorted(orders + self.kafka.read("orders", "billing"), key=lambda record: record[0])
        eventually(lambda: self.check_copy("to-floe").returncode == 0, "the copy is complete")
        first_copies = {record[2]: record for record in self.floe.read("orders")}
        self.assertTrue(list(first_copies.values()) == orders and len(orders) == 150_000, "records are missing or reordered")
        tables = [{record[1]: record[2] for record in site.read("customers")} for site in (self.kafka, self.floe)]
        self.assertTrue(tables[0] == tables[1] and list(tables[1].values()).count(None) == 2_500, "the newest values differ")
        self.assertEqual(self.floe.read("orders", "billing"), [])

        # Kafka keeps the keyless records of a topic that becomes compacted, but they cannot be written to such a topic.
        mirror.terminate()
        mirror.wait(120)
        producer = Producer(self.kafka.settings)
        producer.produce("keyless", b"espresso")
        producer.flush(LIMIT_S)
        self.kafka.set_config("keyless", "cleanup.policy", "compact")
        self.cluster.run("topic", "alter", "keyless", "--set", "cleanup.policy=compact")
        mirror = self.spawn("failing", *self.page.command("connect-mirror-maker.sh to-floe"))
        eventually(lambda: "Task is being killed" in (self.logs / "failing.log").read_text(), "a task has failed")
        self.assertIsNone(mirror.poll())
        mirror.kill()
        self.kafka.commit("late", "orders", max(self.kafka.end_offsets("orders").values()))
        # MirrorMaker's stored offsets outlive a topic, as in a repeated migration.
        self.cluster.run("topic", "delete", "customers")
        self.cluster.run("topic", "create", "customers")
        self.kafka.commit("billing", "orders", 0)
        problems = self.check_copy("to-floe").stdout
        self.assertIn("INCOMPLETE: group billing has lag in orders-0, but would skip those records in floe", problems)
        self.assertIn("INCOMPLETE: customers-0 is not copied", problems)
        self.assertIn("INCOMPLETE: customers-1 does not exist in floe", problems)
        self.assertIn("INCOMPLETE: keyless-0 is not copied from offset 0", problems)
        self.assertIn("INCOMPLETE: the offset of group late in orders-0 is not translated", problems)
        self.check_misleading_situations()

    def check_misleading_situations(self) -> None:
        """In each of these situations, no record follows MirrorMaker's stored offsets."""
        self.kafka.admin.delete_topics(["orders"])["orders"].result(LIMIT_S)
        eventually(lambda: "orders" not in self.kafka.topics(), "the topic is deleted")
        for done in self.kafka.admin.create_topics([NewTopic("orders", 3, 3), NewTopic(".hidden", 1, 3)]).values():
            done.result(LIMIT_S)
        eventually(lambda: {"orders", ".hidden"} <= self.kafka.topics().keys(), "Kafka lists the topics")
        self.kafka.write("orders", values("recreated"))
        problems = self.check_copy("to-floe").stdout
        self.assertIn("INCOMPLETE: orders-0 ends before MirrorMaker's stored offset", problems)
        self.assertIn("warning: MirrorMaker does not copy topic .hidden", problems)

        *shell, command = self.page.command("CheckCopy.java to-floe")
        swapped = subprocess.run([*shell, command.replace(" kafka floe", " floe kafka")], capture_output=True, text=True, timeout=300)
        self.assertEqual(swapped.returncode, 2, swapped.stderr)
        with (self.cluster.directory / "to-floe.properties").open("a") as properties:
            properties.write("\ntopics = misspelled\n")
        self.assertIn("INCOMPLETE: kafka lists no topic to copy", self.check_copy("to-floe").stdout)
