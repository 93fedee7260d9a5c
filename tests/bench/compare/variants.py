"""Clusters of Floe that differ in one respect from those of scripts/cluster, which accepts no settings."""

from dataclasses import dataclass
from pathlib import Path

from .clusters import DefaultFloe
from .distant import issue_certificates, tls_settings

# As cluster/node.toml has them.
SHARED_MACHINE = ("storage.journal_size=256MiB", "limits.tail_memory=128MiB")


@dataclass(frozen=True)
class Variant:
    settings: tuple[str, ...] = ()
    # It applies to Kafka clients and between nodes.
    has_tls: bool = False


class VariantFloe(DefaultFloe):
    def __init__(self, name: str, binary: Path, directory: Path, base_port: int, variant: Variant) -> None:
        super().__init__(name, binary, directory, base_port)
        self.variant = variant

    def prepare(self) -> None:
        super().prepare()
        if self.variant.has_tls:
            issue_certificates(self.binary, self.directory)

    def client_options(self) -> str:
        """The options with which the load generator can connect."""
        return f"-ca {self.directory}/ca.pem" if self.variant.has_tls else ""

    def _settings(self, node: int) -> list[str]:
        settings = [*super()._settings(node), *SHARED_MACHINE, *self.variant.settings]
        if self.variant.has_tls:
            settings += [*tls_settings(self.directory, node), "tls.kafka=required"]
        return settings
