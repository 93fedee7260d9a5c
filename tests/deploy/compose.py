"""Runs the services of a Compose file, and uses them as docs/deploy/compose.md describes."""

import json
import shutil
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from launcher.cluster import until

from .container import Container, Mount
from .engine import EngineTest, get, is_served
from .registry import Registry
from .tools import ROOT, floe_binary, run
from .traffic import writing, writing_natively


def native_addresses(*options: str, prefix: Sequence[str] = ()) -> set[str]:
    return {node["client_addr"] for node in json.loads(run(*prefix, floe_binary(), "cluster", "nodes", "-o", "json", *options))}


class ComposeTest(EngineTest):
    def setUp(self) -> None:
        super().setUp()
        # The user's own schema registry must not keep a file from starting.
        self.enterContext(socket.create_server(("127.0.0.1", 8081)))
        self.services: dict[str, Any] = {}
        self.secrets: dict[str, Any] = {}
        self.containers: dict[str, Container] = {}

    def parse(self, file: Path, *names: str, options: Sequence[str] = ()) -> Any:
        # Compose only parses the file. It is kept away from any container engine that this machine has.
        compose = ["env", f"DOCKER_HOST=unix://{self.directory}/no-engine", "docker-compose", "--file", file, *options]
        project = json.loads(run(*compose, "config", "--format", "json", *names))

        self.secrets = project.get("secrets", {})
        return project["services"]

    def up(self, services: dict[str, Any]) -> None:
        """Does what `docker compose up --detach` does."""
        self.services = services

        for name, service in services.items():
            self.assertEqual({port["host_ip"] for port in service["ports"]}, {"127.0.0.1"}, "the nodes accept any client")
            volumes = [self.volume(volume["source"], volume["target"]) for volume in service.get("volumes", [])]
            self.containers[name] = self.create(
                volumes=volumes + self.secret_mounts(name),
                ports={int(port["published"]): port["target"] for port in service["ports"]},
                environment=service.get("environment"),
                is_read_only=service.get("read_only", False),
            )
            self.network.name(name, self.containers[name].address)

            awaited = [other for other, on in service.get("depends_on", {}).items() if on["condition"] == "service_healthy"]
            until(lambda: all(map(self.is_healthy, awaited)), f"{awaited} are healthy", pause_s=0.5)
            self.start(name)

    def secret_mounts(self, name: str) -> list[Mount]:
        """As in Compose, a secret keeps the mode of its file."""
        if "secrets" not in self.services[name]:
            return []

        folder = self.directory / f"{name}-secrets"
        folder.mkdir()
        for secret in self.services[name]["secrets"]:
            shutil.copy(self.secrets[secret["source"]]["file"], folder / secret["source"])
        return [Mount(folder, "/run/secrets", is_read_only=True)]

    def start(self, name: str) -> None:
        self.launch(self.containers[name], *self.services[name]["command"])

    def await_healthy(self) -> None:
        until(lambda: all(map(self.is_healthy, self.services)), "all services are healthy", pause_s=0.5)

    def is_healthy(self, name: str) -> bool:
        return self.passes(self.containers[name], self.services[name]["healthcheck"]["test"])

    def check_clients(self, host_addresses: set[str]) -> None:
        """Uses the addresses of docs/deploy/compose.md, and restarts a node meanwhile."""
        first, count = min(self.services), len(self.services)
        run(floe_binary(), "topic", "create", "orders", "--partitions", "6", "--replication-factor", count)
        in_container = self.network.inside()
        self.assertTrue(is_served("http://127.0.0.1:9392/api/v1/cluster"))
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

    def check_node_of_clone(self) -> None:
        """`docker compose up` in the root of the checkout."""
        self.up(self.parse(ROOT / "compose.yaml"))
        self.assertEqual(list(self.services), ["floe"])

        self.await_healthy()
        self.check_clients({"127.0.0.1:9092"})
        self.check_registry()

    def check_demo_of_clone(self) -> None:
        """`docker compose up demo` in the root of the checkout."""
        self.up(self.parse(ROOT / "compose.yaml", "demo"))
        self.assertEqual(list(self.services), ["demo"])
        demo = self.containers["demo"]

        self.await_output(demo, r"[1-9]\d* acknowledged")
        self.assertIn("map  http://127.0.0.1:9390", self.output(demo))
        self.assertIn("web console:  http://127.0.0.1:9395", self.output(demo))
        self.assertNotIn("note:", self.output(demo))

        self.assertIn("<canvas", get("http://localhost:9390"))
        self.assertIn("export function connect", get(f"http://localhost:{json.loads(get('http://localhost:9390/api/delivery'))['port']}/v1/floe.js"))
        for port in (9395, 9396, 9397):
            self.assertEqual(len(json.loads(get(f"http://127.0.0.1:{port}/api/v1/cluster"))["nodes"]), 3)

        self.assertEqual(demo.stop(grace_s=60), 0)
        self.assertRegex(self.output(demo), r"verdict\W+pass")
