"""The Compose files on real nodes, with clients on the host and in another container."""

import json
import os
import socket
import urllib.request
from collections.abc import Sequence
from functools import partial
from typing import Any

from drills.cluster import until

from .container import ENTRYPOINT, IMAGE_USER_ID, Container, Mount, Spec, build_image
from .network import Address, Forwarder, Network
from .registry import Registry
from .tools import PACKAGING, DeployTest, floe_binary, run
from .traffic import writing, writing_natively


def native_addresses(*options: str, prefix: Sequence[str] = ()) -> set[str]:
    return {node["client_addr"] for node in json.loads(run(*prefix, floe_binary(), "cluster", "nodes", "-o", "json", *options))}


class Compose(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.image = build_image(floe_binary(), self.directory / "image")
        self.network = Network(self.directory)
        self.addCleanup(self.network.close)
        # The user's own schema registry must not keep a file from starting.
        self.enterContext(socket.create_server(("127.0.0.1", 8081)))
        self.services: dict[str, Any] = {}
        self.containers: dict[str, Container] = {}

    def parse(self, file: str, *options: str) -> Any:
        # Compose only parses the file. It is kept away from any container engine that this machine has.
        compose = ["env", f"DOCKER_HOST=unix://{self.directory}/no-engine", "docker-compose", "--file", PACKAGING / "compose" / file]
        return json.loads(run(*compose, *options, "config", "--format", "json"))["services"]

    def up(self, file: str) -> None:
        """Does what `docker compose up --detach` does."""
        self.services = self.parse(file)
        for name in self.services:
            self.create(name)
            self.start(name)

    def run_init(self, file: str) -> None:
        """Does what `docker compose run --rm init` does while the nodes run."""
        service = self.parse(file, "--profile", "init")["init"]
        self.assertEqual({name: "service_started" for name in self.services}, {name: on["condition"] for name, on in service["depends_on"].items()})
        spec = Spec(self.image, "init", f"{IMAGE_USER_ID}:{IMAGE_USER_ID}", {}, [], service["read_only"])
        container = Container(spec, self.network, self.directory / "init")
        try:
            container.execute(ENTRYPOINT, *service["command"])
        finally:
            container.remove()

    def create(self, name: str) -> None:
        service = self.services[name]
        mounts = [Mount(self.directory / volume["source"], volume["target"]) for volume in service["volumes"]]
        for mount in mounts:
            # A new volume gets the owner that its mount point has in the image.
            mount.source.mkdir()
            os.chown(mount.source, IMAGE_USER_ID, IMAGE_USER_ID)
        spec = Spec(self.image, "3f2a9c0de1b7", f"{IMAGE_USER_ID}:{IMAGE_USER_ID}", service["environment"], mounts, service["read_only"])
        container = self.containers[name] = Container(spec, self.network, self.directory / name)
        self.addCleanup(container.remove)
        self.network.name(name, container.address)
        for port in service["ports"]:
            self.assertEqual(port["host_ip"], "127.0.0.1", "the nodes accept any client")
            self.addCleanup(Forwarder((port["host_ip"], int(port["published"])), partial(self.target, name, port["target"])).close)

    def target(self, name: str, port: int) -> Address:
        return self.containers[name].address, port

    def start(self, name: str) -> None:
        self.containers[name].start([ENTRYPOINT, *self.services[name]["command"]], self.logs / f"{name}.log")

    def await_healthy(self) -> None:
        until(lambda: all(map(self.is_healthy, self.services)), "all services are healthy", pause_s=0.5)

    def is_healthy(self, name: str) -> bool:
        self.assertTrue(self.containers[name].is_running(), f"{name} has exited; see {self.logs}")
        form, *command = self.services[name]["healthcheck"]["test"]
        self.assertEqual(form, "CMD", "the image has no shell")
        try:
            self.containers[name].execute(*command)
        except AssertionError:
            return False
        return True

    def check_clients(self, host_addresses: set[str]) -> None:
        """Uses the addresses of docs/deploy/compose.md, and restarts a node meanwhile."""
        first, count = min(self.services), len(self.services)
        run(floe_binary(), "topic", "create", "orders", "--partitions", "6", "--replication-factor", count)
        in_container = self.network.inside()
        with urllib.request.urlopen("http://127.0.0.1:9392/api/v1/cluster", timeout=30) as response:
            self.assertEqual(response.status, 200)
        with (
            writing("orders", {"bootstrap.servers": "127.0.0.1:9092"}) as host,
            writing("orders", {"bootstrap.servers": f"{first}:9092"}, in_container) as inside,
            writing_natively("orders", []),
            writing_natively("orders", ["--server", f"{first}:9192"], in_container),
        ):
            self.assertEqual(self.containers[first].stop(grace_s=30), 0)
            self.start(first)
            self.await_healthy()
        self.assertEqual(host, host_addresses)
        self.assertEqual(inside, {f"{name}:9092" for name in self.services})
        self.assertEqual(native_addresses(), {address.replace(":90", ":91") for address in host_addresses})
        self.assertEqual(native_addresses("--server", f"{first}:9192", prefix=in_container), {f"{name}:9192" for name in self.services})
        self.containers[first].execute("floe", "doctor")

    def check_registry(self) -> None:
        """Registers a schema at each address of docs/deploy/compose.md, and reads it at all of them."""
        in_container = self.network.inside()
        registries = [Registry(f"http://127.0.0.1:{9492 + index}") for index in range(len(self.services))]
        registries += [Registry(f"http://{name}:8081", in_container) for name in self.services]
        for index, writer in enumerate(registries):
            schema_id = writer.register(f"orders{index}")
            self.assertEqual({reader.name_of(schema_id) for reader in registries}, {f"orders{index}"})

    def test_one_node(self) -> None:
        self.up("single.yaml")
        self.await_healthy()
        self.check_clients({"127.0.0.1:9092"})
        self.check_registry()

    def test_three_nodes(self) -> None:
        self.up("cluster.yaml")
        self.assertNotIn("init", self.services, "docker compose up must not run it")
        self.run_init("cluster.yaml")
        self.await_healthy()
        with self.assertRaisesRegex(AssertionError, "already belongs to a cluster"):
            self.run_init("cluster.yaml")
        self.check_clients({"127.0.0.1:9092", "127.0.0.1:9093", "127.0.0.1:9094"})
        self.check_registry()
