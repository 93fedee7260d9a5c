"""Provides the programs of the chosen systems, and clusters that are deleted after use."""

import contextlib
import shutil
import subprocess
import sys
from argparse import Namespace
from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path

from launcher import LaunchError, Unavailable, free_base_port, interruption
from launcher.cluster import CheckFailure
from launcher.kafka import kafka_classpath, kafka_version

from . import install, machine, volumes
from .clusters import Children, Cluster, DefaultFloe, Floe, Floor, Kafka, Nats
from .distant import DistantFloe, Network, SecureFloe, SecureKafka, relayed
from .systems import FLOES, NATS
from .tools import ToolFailed
from .variants import Variant, VariantFloe
from .volumes import Storage, Volume

BASE_PORTS = range(24000, 27000, 100)
# These end one workload. A node that has died or a full disk causes an OSError, and truncated output one of the last two.
FAILURES = (ToolFailed, CheckFailure, RuntimeError, subprocess.SubprocessError, OSError, LookupError, ValueError)
SERVERS = {"floor": "floor", "kafka": "classpath", **dict.fromkeys(NATS, "nats")}


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Testbed:
    """Each program is downloaded or built on first use, so a system that is not chosen needs no tools."""

    def __init__(self, root: Path, home: Path, options: Namespace) -> None:
        self.root, self.home = root, home
        self.systems: list[str] = options.systems
        self.base_ports = [options.base_port] if options.base_port else BASE_PORTS
        self.floe_bin: str | None = options.floe_bin
        paths = {"floe": options.floe_bin, "baseline": options.baseline_bin}
        self.floes = {system: install.floe_binary(root, paths[system]) for system in FLOES if system in self.systems}
        self._versions = {system: install.floe_version(binary) for system, binary in self.floes.items()}
        self._versions |= {"kafka": kafka_version(), **dict.fromkeys(NATS, install.NATS_VERSION)}

    @cached_property
    def classpath(self) -> str:
        return kafka_classpath(self.home / "kafka-jars")

    @cached_property
    def load(self) -> Path:
        return install.load_generator(self.home / "bin")

    @cached_property
    def floor(self) -> Path:
        return install.floor(self.home / "bin")

    @cached_property
    def nats(self) -> Path:
        return install.nats_server(self.home / f"nats-v{install.NATS_VERSION}")

    @cached_property
    def relay(self) -> Path:
        return install.relay(self.home / "bin")

    @cached_property
    def librdkafka(self) -> Path:
        return install.librdkafka(self.home)

    def install(self, systems: Sequence[str], programs: Sequence[str]) -> None:
        """Reports a missing tool before anything is measured. `programs` names properties of this class."""
        for program in (*programs, *(SERVERS[system] for system in systems if system in SERVERS)):
            getattr(self, program)

    def versions(self, systems: Sequence[str]) -> dict[str, str]:
        return {system: self._versions[system] for system in systems if system in self._versions}

    def _new(
        self,
        system: str,
        port: int,
        has_defaults: bool = False,
        network: Network | None = None,
        variant: Variant | None = None,
    ) -> Cluster:
        directory = self.home / system
        if variant:
            return VariantFloe(system, self.floes[system], directory, port, variant)
        if network and system in FLOES:
            return (SecureFloe if network.is_secure else DistantFloe)(system, self.floes[system], directory, port)
        if network:
            assert system == "kafka" and network.is_secure
            return SecureKafka(self.classpath, directory, port, install.floe_binary(self.root, self.floe_bin))
        if system in FLOES:
            return (DefaultFloe if has_defaults else Floe)(system, self.floes[system], directory, port)
        if system in NATS:
            return Nats(system, self.nats, directory, port)
        if system == "floor":
            return Floor(self.floor, directory, port)
        return Kafka(self.classpath, directory, port)

    @contextlib.contextmanager
    def cluster(
        self, system: str, has_defaults: bool = False, network: Network | None = None, variant: Variant | None = None
    ) -> Iterator[Cluster]:
        """A cluster that is not started yet. Only the logs of its nodes remain afterwards."""
        # A run that was killed may have left nodes and data.
        self._new(system, self.base_ports[0]).delete()
        try:
            cluster = self._new(system, free_base_port(self.base_ports), has_defaults, network, variant)
        except LaunchError as error:
            raise Unavailable(f"{error}; choose others with --base-port") from error
        try:
            yield cluster
        finally:
            with interruption.held_back():
                for log in cluster.directory.glob("node-*/log"):
                    shutil.copy(log, self.home / f"{system}-{log.parent.name}.log")
                cluster.delete()
                # Freeing gigabytes keeps a disk busy, which would slow down the next turn.
                machine.settle(self.home)

    @contextlib.contextmanager
    def started(self, system: str, variant: Variant | None = None) -> Iterator[Cluster]:
        with self.cluster(system, variant=variant) as cluster:
            cluster.prepare()
            cluster.start()
            yield cluster

    @contextlib.contextmanager
    def started_apart(self, system: str, network: Network, is_in_memory: bool) -> Iterator[Cluster]:
        with contextlib.ExitStack() as cleanup:
            places = cleanup.enter_context(volumes.in_memory(self.home)) if is_in_memory else {}
            cluster = cleanup.enter_context(self.cluster(system, network=network))
            assert isinstance(cluster, DistantFloe | SecureKafka)
            for node, place in places.items():
                cluster.place_data(node, place)

            with relayed(self.relay, network.round_trip_ms, cluster.peer_ports(), network.flow_mb_per_s):
                cluster.prepare()
                cluster.start()
                yield cluster

    @contextlib.contextmanager
    def started_on(self, system: str, storage: Storage) -> Iterator[tuple[Cluster, dict[int, Volume]]]:
        """A cluster with default settings, and its volumes if it has any."""
        with contextlib.ExitStack() as cleanup:
            mounted: dict[int, Volume] = {}
            places: dict[int, Path] = {}
            if storage is Storage.MEMORY:
                places = cleanup.enter_context(volumes.in_memory(self.home))
            elif storage is not Storage.DISK:
                mounted = cleanup.enter_context(volumes.mounted(self.home, storage))
                places = {node: volume.data for node, volume in mounted.items()}

            cluster = cleanup.enter_context(self.cluster(system, has_defaults=True))
            assert isinstance(cluster, Children)
            for node, place in places.items():
                cluster.place_data(node, place)

            cluster.prepare()
            cluster.start()
            yield cluster, mounted
