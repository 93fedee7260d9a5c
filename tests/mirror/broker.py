"""One real Kafka broker. Its plain listener serves a superuser, and its secure one requires TLS, SCRAM and ACLs.

Version 2.8 runs with ZooKeeper, and 3.7 with tiered storage."""

# mypy: disable-error-code="import-not-found"

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from deploy.tools import run
from launcher import ROOT, TIED, floe_binary
from launcher.cluster import check
from launcher.kafka import CLUSTER_ID

from .install import BROKER_JARS, FIRST_PORT, KAFKA, KAFKA_JARS, LOGS
from .sites import LIMIT_S, MirrorSite, eventually, finish

# The listener RENAMED advertises itself as localhost, which is not the host of its bootstrap address.
PLAIN, SECURE, RENAMED, TOKENS, CONTROLLER = (f"127.0.0.1:{FIRST_PORT + number}" for number in range(5))
# The listener TOKENS presents this certificate, which has version 1 and only a common name.
OLD_CERTIFICATE = ROOT / "crates" / "tls" / "tests" / "fixtures" / "version-1.pem"
PASSWORD = "the-password-of-the-tests"
USERS = {"mirror": "SCRAM-SHA-512", "partial": "SCRAM-SHA-256"}
# These programs are short-lived, so most of their CPU time is spent on starting.
SMALL_JVM = ("-Xms256m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:MetaspaceSize=128m", "-XX:-UsePerfData")
LOG_LOGINS = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.common.network.Selector=debug"
RETENTION_HOURS = 1000
LISTENERS = f"PLAINTEXT://{PLAIN},SASL_SSL://{SECURE},RENAMED://{RENAMED},TOKENS://{TOKENS}"
SETTINGS = f"""
advertised.listeners={LISTENERS.replace("RENAMED://127.0.0.1", "RENAMED://localhost")}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,RENAMED:PLAINTEXT,TOKENS:SASL_SSL,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
connections.max.reauth.ms=5000
listener.name.tokens.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.tokens.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";
ssl.keystore.type=PEM
super.users=User:ANONYMOUS;User:bearer
num.network.threads=1
num.io.threads=2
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
WITH_KRAFT = f"""
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{CONTROLLER}
controller.listener.names=CONTROLLER
listeners={LISTENERS},CONTROLLER://{CONTROLLER}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
"""
WITH_ZOOKEEPER = f"""
broker.id=1
zookeeper.connect={CONTROLLER}
zookeeper.connection.timeout.ms={LIMIT_S * 1000}
listeners={LISTENERS}
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
"""
WITH_TIERED_STORAGE = """
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.metadata.manager.listener.name=PLAINTEXT
remote.log.manager.task.interval.ms=500
rlmm.config.remote.log.metadata.topic.num.partitions=1
rlmm.config.remote.log.metadata.topic.replication.factor=1
log.retention.check.interval.ms=1000
"""


def java(options: Sequence[str], *arguments: object, jars: Path = KAFKA_JARS) -> list[str]:
    """Returns the command that runs one of Kafka's programs."""
    return ["java", *options, "-cp", f"{jars}/*", *map(str, arguments)]


def spawn(command: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
    """Starts a program that does not outlive this one."""
    with log.open("ab") as output:
        return subprocess.Popen([*TIED, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def _keystore(listener: str, key: Path, certificate: Path) -> str:
    """The settings contain the files, because Kafka 2.8 reads only encrypted keys from a file."""
    files = {"key": key, "certificate.chain": certificate}
    return "".join(f"listener.name.{listener}.ssl.keystore.{name}={' '.join(file.read_text().split())}\n" for name, file in files.items())


class Broker:
    def __init__(self, directory: Path, jvm: Sequence[str] = SMALL_JVM) -> None:
        self.directory, self.jvm, self.log = directory, jvm, LOGS / "kafka.log"
        self.ca, self.settings = directory / "ca.pem", directory / "server.properties"
        LOGS.mkdir(parents=True, exist_ok=True)
        self.log.unlink(missing_ok=True)
        run(floe_binary(), "cert", "ca", "--dir", directory)
        run(floe_binary(), "cert", "node", "--id", 1, "--cluster", "kafka", "--host", "127.0.0.1", "--dir", directory)
        self._write_settings()

        self.zookeeper = None
        if KAFKA < (3, 0):
            self.zookeeper = self._start_zookeeper()
        else:
            run(*java(SMALL_JVM, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self.settings, jars=BROKER_JARS))
        self._start()

        for user, mechanism in USERS.items():
            kind = ScramCredentialInfo(ScramMechanism[mechanism.replace("-", "_")], 4096)
            finish(self.site.admin.alter_user_scram_credentials([UserScramCredentialUpsertion(user, kind, PASSWORD.encode())]))

    def _write_settings(self) -> None:
        parts = [
            SETTINGS,
            WITH_ZOOKEEPER if KAFKA < (3, 0) else WITH_KRAFT,
            f"log.dirs={self.directory}/data\n",
            _keystore("sasl_ssl", self.directory / "node-1.key", self.directory / "node-1.pem"),
            _keystore("tokens", OLD_CERTIFICATE.with_name("leaf.key"), OLD_CERTIFICATE),
        ]
        if KAFKA == (3, 7):
            parts += [WITH_TIERED_STORAGE, f"rsm.config.dir={self.directory}/remote\n"]
        self.settings.write_text("".join(parts))

    def _start_zookeeper(self) -> subprocess.Popen[bytes]:
        host, port = CONTROLLER.split(":")
        settings = self.directory / "zookeeper.properties"
        settings.write_text(f"dataDir={self.directory}/zookeeper\nclientPortAddress={host}\nclientPort={port}\nadmin.enableServer=false\nforceSync=no\n")
        return spawn(java(SMALL_JVM, "org.apache.zookeeper.server.ZooKeeperServerMain", settings, jars=BROKER_JARS), self.log)

    def _start(self) -> None:
        self.process = spawn(java((*self.jvm, LOG_LOGINS), "kafka.Kafka", self.settings, jars=BROKER_JARS), self.log)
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

    def reauthentications(self) -> int:
        return self.log.read_text().count("Successfully re-authenticated")

    def end(self) -> None:
        for process in filter(None, (self.process, self.zookeeper)):
            process.kill()
            process.wait()
        shutil.rmtree(self.directory)
