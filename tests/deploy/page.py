"""Runs the commands of a page in docs/deploy as they are printed, against a cluster that requires TLS and authentication."""

import re
import shutil
from collections.abc import Sequence
from pathlib import Path

from launcher.cluster import Cluster, until

from .tools import ROOT, floe_binary, run

PASSWORD = "deploy-password"


def secured_cluster(directory: Path, nodes: Sequence[int], *settings: str) -> Cluster:
    """Returns a cluster that is not started yet, with the superuser `admin`. Its CA certificate is `ca.pem` in the directory."""
    certificates, ids = directory / "certificates", [str(node) for node in nodes]
    run(floe_binary(), "cert", "ca", "--dir", certificates)
    run(floe_binary(), "cert", "node", "--id", ",".join(ids), "--cluster", "drill", "--dir", certificates)
    ca, pair = shutil.copy(certificates / "ca.pem", directory), certificates / "-".join(["node", *ids])
    (directory / "password").write_text(PASSWORD)
    (directory / "first-user").write_text(f"admin:{PASSWORD}")
    cluster = Cluster(str(floe_binary()), directory, 20000)
    cluster.settings += [f"tls.cert={pair}.pem", f"tls.key={pair}.key", f"tls.ca={ca}", "access.closed=true", f"access.first_user_file={directory / 'first-user'}"]
    cluster.settings += ["storage.journal_size=256 MiB", *settings]
    cluster.client_options = ["--ca", str(ca), "--user", "admin", "--password-file", str(directory / "password")]
    return cluster


def start(cluster: Cluster, nodes: Sequence[int]) -> None:
    cluster.start(*nodes)
    until(lambda: cluster.try_ask("user", "list") is not None, "the first user exists", pause_s=0.5)


def client_settings(cluster: Cluster, user: str) -> dict[str, str]:
    """Returns librdkafka's settings for a secured cluster."""
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(cluster.directory / "ca.pem")}
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}
    return {"bootstrap.servers": ",".join(cluster.address(node, "kafka") for node in cluster.nodes), **tls, **login}


class Page:
    """A page whose commands run in the cluster's directory, where `floe` is connected as `admin`."""

    def __init__(self, name: str, cluster: Cluster, replacements: dict[str, str], environment: dict[str, str]) -> None:
        self.text = (ROOT / "docs" / "deploy" / name).read_text()
        for example, actual in replacements.items():
            assert example in self.text, f"{name} does not contain {example}"
            self.text = self.text.replace(example, actual)
        self.unused = [line.strip() for block in self.blocks("sh") for line in block.splitlines()]
        self._commands = list(self.unused)
        directory = cluster.directory
        login = {"FLOE_SERVER": ",".join(map(cluster.address, cluster.nodes)), "FLOE_CA": "ca.pem", "FLOE_USER": "admin", "FLOE_PASSWORD": PASSWORD}
        (directory / "bin").mkdir()
        (directory / "bin" / "floe").symlink_to(floe_binary())
        self._prefix = ["env", "-C", str(directory), *(f"{name}={value}" for name, value in {**login, **environment}.items())]

    def blocks(self, language: str) -> list[str]:
        return re.findall(rf"```{language}\n(.*?)\n *```", self.text, re.DOTALL)

    def command(self, part: str) -> list[str]:
        """Returns the one command of the page that contains `part`."""
        [line] = [line for line in self._commands if part in line]
        self.unused = [other for other in self.unused if other != line]
        return [*self._prefix, "bash", "-o", "pipefail", "-c", f'PATH="$PWD/bin:$PATH"; exec {line}']

    def run(self, part: str) -> str:
        return run(*self.command(part))
