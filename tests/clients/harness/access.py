"""Closes the cluster under test, and has Kafka's own tools manage users, rules and quotas."""

import os
import subprocess
import uuid
from typing import TYPE_CHECKING

from .clients import Layout
from .floe import FloeCluster
from .scenarios import check, eventually
from .wire import Wire, WireError

if TYPE_CHECKING:
    from .run import Run

# kafka-python cannot log in users whose names have a comma or an equals sign.
USER, PASSWORD, ADMIN = "app", "s3cret,=", "admin"
CONFIGS, ACLS = "org.apache.kafka.tools.ConfigCommand", "org.apache.kafka.tools.AclCommand"
TOPIC_DENIED, LOGIN_FAILED = 29, 58


def close(cluster: FloeCluster) -> None:
    """Makes a superuser and a user who may do what the scenarios do, and closes the cluster."""

    def floe(*arguments: str, **environment: str) -> None:
        settings = {**os.environ, "FLOE_CA": cluster.ca, **environment}
        command = [cluster.binary, *arguments, "--server", cluster.native]
        done = subprocess.run(command, env=settings, input=PASSWORD, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")

    as_admin = {"FLOE_USER": ADMIN, "FLOE_PASSWORD": PASSWORD}
    data = os.path.join(cluster.directory, "node-1", "data")
    local = [cluster.binary, "user", "create", ADMIN, "--superuser", "--local", data, "--new-password-file", "-"]
    subprocess.run(local, input=PASSWORD, text=True, check=True, stdout=subprocess.DEVNULL, timeout=60)
    floe("user", "create", USER, "--new-password-file", "-", **as_admin)
    everything = ("--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster")
    floe("acl", "add", "--allow", USER, "--operation", "all", *everything, **as_admin)
    floe("access", "close", "--yes", **as_admin)
    # For the drivers, the tests' own client and the commands of the harness.
    os.environ |= {"FLOE_CLIENT_USER": USER, "FLOE_CLIENT_PASSWORD": PASSWORD}
    os.environ |= {"FLOE_USER": USER, "FLOE_PASSWORD": PASSWORD, "FLOE_CA": cluster.ca}


class Tools:
    """Kafka's command-line classes as the superuser."""

    def __init__(self, layout: Layout, cluster: FloeCluster) -> None:
        self.classpath, self.bootstrap = layout.cached("java", "jars", "*"), cluster.bootstrap
        self.settings = os.path.join(cluster.certificates, "admin.properties")
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        with open(self.settings, "w") as file:
            file.write(
                f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={cluster.ca}\n"
                f"sasl.mechanism=SCRAM-SHA-512\n"
                f'sasl.jaas.config={module} required username="{ADMIN}" password="{PASSWORD}";\n'
            )

    def run(self, tool: str, *arguments: str) -> str:
        java = ["java", "-Xmx192m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", self.classpath, tool]
        command = [*java, "--bootstrap-server", self.bootstrap, "--command-config", self.settings, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        said = done.stdout + done.stderr
        check(done.returncode == 0 and "Exception" not in said, f"{' '.join(arguments)}: {said[-1500:]}")
        return done.stdout


def managed_by_tools(run: "Run") -> None:
    """A user who is made, allowed, limited, refused and deleted by kafka-configs and kafka-acls."""
    tools = Tools(run.layout, run.cluster)
    name, password = f"carol-{uuid.uuid4().hex[:6]}", "pencil"
    topic = run.topics.create("access", 1, {})
    carol = ("--entity-type", "users", "--entity-name", name)
    scram = f"SCRAM-SHA-256=[iterations=8192,password={password}],SCRAM-SHA-512=[password={password}]"
    tools.run(CONFIGS, "--alter", *carol, "--add-config", scram)
    check("SCRAM-SHA-512=iterations=4096" in tools.run(CONFIGS, "--describe", *carol), "kafka-configs lists no user")

    def write(patience_s: float = 10) -> int:
        wire = Wire(run.cluster.bootstrap, patience_s, (name, password))
        try:
            return wire.produce(topic, 0, [b"x"])
        finally:
            wire.close()

    def refused(code: int) -> None:
        try:
            write()
        except WireError as error:
            check(error.code == code, f"refused with {error.code} instead of {code}")
        else:
            raise AssertionError(f"not refused with {code}")

    refused(TOPIC_DENIED)
    rule = ("--allow-principal", f"User:{name}", "--producer", "--topic", topic[:-2], "--resource-pattern-type", "prefixed")
    tools.run(ACLS, "--add", *rule)
    check(write() == 0, "a rule counts at once")
    listed = tools.run(ACLS, "--list", "--principal", f"User:{name}")
    check("operation=WRITE" in listed and "PREFIXED" in listed, f"kafka-acls lists {listed}")
    tools.run(CONFIGS, "--alter", *carol, "--add-config", "producer_byte_rate=1048576")
    check("producer_byte_rate=1048576" in tools.run(CONFIGS, "--describe", *carol), "kafka-configs lists no quota")
    tools.run(ACLS, "--remove", "--force", *rule)
    refused(TOPIC_DENIED)
    # The tool does not take both at once.
    tools.run(CONFIGS, "--alter", *carol, "--delete-config", "producer_byte_rate")
    tools.run(CONFIGS, "--alter", *carol, "--delete-config", "SCRAM-SHA-256,SCRAM-SHA-512")
    eventually(lambda: refused(LOGIN_FAILED))
