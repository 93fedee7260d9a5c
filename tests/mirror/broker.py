"""One real Kafka broker. Its plain listener serves a superuser, and its secure one requires TLS, SCRAM and ACLs."""

# mypy: disable-error-code="import-not-found"

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from compare.clusters import TIED, Kafka
from confluent_kafka import TopicPartition
from deploy.tools import run
from drills.cluster import check
from launcher import floe_binary

from .install import KAFKA_JARS, LOGS
from .sites import LIMIT_S, MirrorSite, eventually

# The listener RENAMED advertises itself as localhost, which is not the host of its bootstrap address.
PLAIN, SECURE, RENAMED, CONTROLLER = (f"127.0.0.1:{port}" for port in range(24000, 24004))
PASSWORD = "the-password-of-the-tests"
USERS = {"mirror": "SCRAM-SHA-512", "partial": "SCRAM-SHA-256"}
SMALL_JVM = ("-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
RETENTION_HOURS = 1000
SETTINGS = f"""
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{CONTROLLER}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{PLAIN},SASL_SSL://{SECURE},RENAMED://{RENAMED},CONTROLLER://{CONTROLLER}
advertised.listeners=PLAINTEXT://{PLAIN},SASL_SSL://{SECURE},RENAMED://{RENAMED.replace("127.0.0.1", "localhost")}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,RENAMED:PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_ssl.connections.max.reauth.ms=5000
ssl.keystore.type=PEM
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
log.retention.hours={RETENTION_HOURS}
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=8388608
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=2
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
"""


def java(options: Sequence[str], *arguments: object, jars: Path = KAFKA_JARS) -> list[str]:
    """Returns the command that runs one of Kafka's programs."""
    return ["java", *options, "-cp", f"{jars}/*", *map(str, arguments)]


def spawn(command: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
    """Starts a program that does not outlive this one."""
    with log.open("ab") as output:
        return subprocess.Popen([*TIED, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output)


class Broker:
    def __init__(self, directory: Path, jvm: Sequence[str] = SMALL_JVM) -> None:
        self.directory, self.jvm, self.log = directory, jvm, LOGS / "kafka.log"
        self.ca, self.settings = directory / "ca.pem", directory / "server.properties"
        LOGS.mkdir(parents=True, exist_ok=True)
        self.log.unlink(missing_ok=True)
        run(floe_binary(), "cert", "ca", "--dir", directory)
        run(floe_binary(), "cert", "node", "--id", 1, "--cluster", "kafka", "--host", "127.0.0.1", "--dir", directory)
        keystore = directory / "keystore.pem"
        keystore.write_text((directory / "node-1.key").read_text() + (directory / "node-1.pem").read_text())
        self.settings.write_text(f"{SETTINGS}log.dirs={directory}/data\nssl.keystore.location={keystore}\n")
        users = [f"--add-scram={mechanism}=[name={user},password={PASSWORD}]" for user, mechanism in USERS.items()]
        run(*java(SMALL_JVM, "kafka.tools.StorageTool", "format", "-t", Kafka.CLUSTER_ID, "-c", self.settings, *users))
        self._start()

    def _start(self) -> None:
        self.process = spawn(java(self.jvm, "kafka.Kafka", self.settings), self.log)
        self.site = MirrorSite({"bootstrap.servers": PLAIN})

        def is_ready() -> bool:
            check(self.process.poll() is None, f"Kafka has exited; see {self.log}")
            cluster = self.site.admin.list_topics(timeout=1)
            return bool(cluster.brokers) and all(one.leader == 1 for topic in cluster.topics.values() for one in topic.partitions.values())

        eventually(is_ready, "Kafka has started")
        # A consumer waits for the coordinator of groups, whereas librdkafka's administrative requests fail or crash while it loads.
        with closing(self.site.consumer("absent")) as consumer:
            eventually(lambda: consumer.committed([TopicPartition("absent", 0)], LIMIT_S), "Kafka coordinates groups")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.process.terminate()
        self.process.wait(LIMIT_S)
        try:
            yield
        finally:
            self._start()

    def segment(self, topic: str) -> Path:
        """Returns the only segment of the topic's first partition."""
        [segment] = (self.directory / "data" / f"{topic}-0").glob("*.log")
        return segment

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory)
