"""Clusters whose nodes reach each other through a relay that delays or limits them, optionally with TLS and SCRAM.

Clients connect directly. Secure clusters of Floe and Kafka have the same kind of certificates, mutual TLS between
nodes, and one SCRAM user with full access.
"""

import contextlib
import secrets
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from launcher import LISTENERS, TIED

from .clusters import NODES, SCRIPT_LIMIT_S, DefaultFloe, Kafka
from .tools import ToolFailed

# The relay listens this far above the port to which it forwards, which is within the ten ports of a node.
RELAY_OFFSET = 5
CLUSTER_NAME = "compare"
USER = "orders"
CLIENT_SETTINGS = """\
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{password}";
"""


@dataclass(frozen=True)
class Network:
    round_trip_ms: int
    is_secure: bool = False
    # The limit of each direction of each connection.
    flow_mb_per_s: int | None = None


@contextlib.contextmanager
def relayed(binary: Path, round_trip_ms: int, ports: Iterable[int], flow_mb_per_s: float | None = None) -> Iterator[None]:
    limit = ["-flow-mb-per-s", str(flow_mb_per_s)] if flow_mb_per_s else []
    command = [*TIED, str(binary), *limit, str(round_trip_ms), *(f"{port + RELAY_OFFSET}:{port}" for port in ports)]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True) as relay:
        assert relay.stdout
        try:
            if not relay.stdout.readline():
                raise ToolFailed("the relay did not start")
            yield
        finally:
            relay.kill()


def client_settings(directory: Path) -> Path:
    """The properties file for the Java clients of the secure cluster in the directory."""
    return directory / "client.properties"


def issue_certificates(floe: Path, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    nodes = [["node", "--id", str(node), "--cluster", CLUSTER_NAME, "--host", "127.0.0.1"] for node in NODES]
    for arguments in (["ca"], *nodes):
        command = [str(floe), "cert", *arguments, "--dir", str(directory)]
        subprocess.run(command, check=True, capture_output=True, timeout=SCRIPT_LIMIT_S)


def tls_settings(directory: Path, node: int) -> list[str]:
    """The settings of a Floe node for the certificates in the directory."""
    return [
        f"cluster.name={CLUSTER_NAME}",
        f"tls.ca={directory}/ca.pem",
        f"tls.cert={directory}/node-{node}.pem",
        f"tls.key={directory}/node-{node}.key",
        "tls.peer=required",
    ]


def _issue_credentials(floe: Path, directory: Path) -> str:
    """Writes the certificates and the clients' settings, and returns the user's password."""
    issue_certificates(floe, directory)

    password = secrets.token_hex(16)
    client_settings(directory).write_text(CLIENT_SETTINGS.format(directory=directory, user=USER, password=password))
    return password


class DistantFloe(DefaultFloe):
    def peer_ports(self) -> list[int]:
        return [port + LISTENERS.index("peer") for port in self.ports.values()]

    def _peer_address(self, node: int) -> str:
        return f"127.0.0.1:{self.peer_ports()[node - 1] + RELAY_OFFSET}"


class SecureFloe(DistantFloe):
    def prepare(self) -> None:
        super().prepare()
        password = _issue_credentials(self.binary, self.directory)
        (self.directory / "user").write_text(f"{USER}:{password}")

    def _settings(self, node: int) -> list[str]:
        return [
            *super()._settings(node),
            *tls_settings(self.directory, node),
            "access.closed=true",
            f"access.first_user_file={self.directory}/user",
        ]


class SecureKafka(Kafka):
    """A node's first three ports are for clients, the controller and replication."""

    # The CPU time of the JIT compilers can be read only from threads that still exist.
    JVM = (*Kafka.JVM, "-XX:-UseDynamicNumberOfCompilerThreads")
    # In a properties file, these override the earlier values.
    OVERRIDES = """\
controller.quorum.voters={voters}
listeners=CLIENT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port},PEER://127.0.0.1:{peer_port}
advertised.listeners=CLIENT://127.0.0.1:{port},PEER://127.0.0.1:{relay_port}
listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:SSL,PEER:SSL
inter.broker.listener.name=PEER
ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={directory}/keystore-{node}.pem
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.client.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"""

    def __init__(self, classpath: str, directory: Path, base_port: int, issuer: Path) -> None:
        """`issuer` is a binary of Floe, which issues the certificates."""
        super().__init__(classpath, directory, base_port)
        self.issuer = issuer

    def peer_ports(self) -> list[int]:
        return [port + offset for port in self.ports.values() for offset in (1, 2)]

    def prepare(self) -> None:
        password = _issue_credentials(self.issuer, self.directory)
        for node in NODES:
            parts = [(self.directory / f"node-{node}.{kind}").read_text() for kind in ("key", "pem")]
            (self.directory / f"keystore-{node}.pem").write_text("".join(parts))

        self._format(f"--add-scram=SCRAM-SHA-512=[name={USER},password={password}]")

    def _settings(self, node: int) -> str:
        port = self.ports[node]
        return super()._settings(node) + self.OVERRIDES.format(
            voters=",".join(f"{voter}@127.0.0.1:{first + 1 + RELAY_OFFSET}" for voter, first in self.ports.items()),
            port=port,
            controller_port=port + 1,
            peer_port=port + 2,
            relay_port=port + 2 + RELAY_OFFSET,
            directory=self.directory,
            node=node,
        )
