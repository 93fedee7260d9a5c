"""The Compose files on real nodes, with clients on the host and in another container."""

import json
import re
import subprocess

from launcher.cluster import until

from .app_client import CREATE_TOPIC, SIGN_TOKEN, check_round_trip
from .compose import ComposeTest
from .tools import LIMIT_S, PACKAGING, ROOT, floe_binary, run

SINGLE = PACKAGING / "compose/single.yaml"
CLUSTER = PACKAGING / "compose/cluster.yaml"
RECORDS = "".join(f"{number}\n" for number in range(100))
FOUNDING = '"message":"creating a new cluster"'


class Compose(ComposeTest):
    def run_init(self) -> None:
        """Does what `docker compose run --rm init` does while the nodes run."""
        service = self.parse(CLUSTER, "init")["init"]
        self.assertEqual({name: "service_started" for name in self.services}, {name: on["condition"] for name, on in service["depends_on"].items()})

        container = self.launch(self.create(is_read_only=service["read_only"]), *service["command"])
        self.assertEqual(container.wait(LIMIT_S), 0, self.output(container))

    def write_records(self) -> None:
        run(floe_binary(), "topic", "create", "kept", "--partitions", 1, "--replication-factor", 3)
        run(floe_binary(), "produce", "kept", text=RECORDS)

    def check_records(self) -> None:
        self.await_healthy()
        for container in self.containers.values():
            self.assertEqual(container.execute("floe", "consume", "kept", "--number", "100"), RECORDS)
            self.assertNotIn(FOUNDING, self.output(container))

    def down(self) -> None:
        for container in self.containers.values():
            self.assertEqual(container.stop(grace_s=30), 0)

    def start_empty(self, name: str) -> None:
        [volume] = self.containers[name].spec.mounts
        run("find", volume.source, "-mindepth", 1, "-delete")
        self.start(name)

    def findings(self, name: str) -> set[str]:
        server = f"127.0.0.1:{9192 + sorted(self.services).index(name)}"
        doctor = subprocess.run([floe_binary(), "doctor", "--server", server, "-o", "json"], capture_output=True, timeout=LIMIT_S)
        return {row["finding"] for row in json.loads(doctor.stdout)["findings"]} if doctor.stdout else {"no answer"}

    def test_one_node(self) -> None:
        self.up(self.parse(SINGLE))
        self.await_healthy()
        self.check_clients({"127.0.0.1:9092"})
        self.check_registry()

    def test_three_nodes_start_with_one_command(self) -> None:
        self.up(self.parse(CLUSTER))
        self.assertNotIn("init", self.services, "docker compose up --wait fails if a service exits")
        self.await_healthy()
        self.check_clients({"127.0.0.1:9092", "127.0.0.1:9093", "127.0.0.1:9094"})
        self.check_registry()

    def check_app_server(self) -> None:
        self.await_healthy()
        server = self.containers["floe-apps"]
        run(floe_binary(), *CREATE_TOPIC)

        token = server.execute("floe", *SIGN_TOKEN)
        check_round_trip("http://127.0.0.1:9792", token, "first")

        self.assertEqual(server.stop(grace_s=30), 0)
        self.start("floe-apps")
        self.await_healthy()
        check_round_trip("http://127.0.0.1:9792", token, "the key is kept")

    def test_the_app_server_of_a_clone(self) -> None:
        self.up(self.parse(ROOT / "compose.yaml", "floe-apps"))
        self.assertEqual(self.services["floe-apps"]["image"], self.services["floe"]["image"])
        self.check_app_server()

    def test_the_app_server_of_three_nodes(self) -> None:
        self.up(self.parse(CLUSTER, "floe-apps"))
        self.check_app_server()

    def test_scripts_that_run_init_still_succeed(self) -> None:
        self.up(self.parse(CLUSTER))
        self.run_init()
        self.await_healthy()
        self.run_init()

    def test_volumes_of_a_manually_created_cluster_are_kept(self) -> None:
        services = self.parse(CLUSTER)
        for service in services.values():
            service["command"] += ["--set", "cluster.bootstrap=manual"]

        self.up(services)
        self.run_init()
        self.await_healthy()
        self.write_records()
        self.down()

        self.services = self.parse(CLUSTER)
        for name in self.services:
            self.start(name)
        self.check_records()

    def test_a_lost_volume_never_causes_a_second_cluster(self) -> None:
        self.up(self.parse(CLUSTER))
        self.await_healthy()
        self.write_records()

        self.assertIn(FOUNDING, self.output(self.containers["floe-1"]))

        # Each node in turn starts empty while the others are down.
        for lost in self.services:
            self.down()
            self.start_empty(lost)
            until(lambda: "waiting_for_seed" in self.findings(lost), f"{lost} waits for the others")

            for name in self.services.keys() - {lost}:
                self.start(name)
            self.check_records()
            until(lambda: not self.findings(lost) & {"at_risk", "replicas_missing"}, "all replicas are restored")

        # The founder starts empty while the others run.
        self.assertEqual(self.containers["floe-1"].stop(grace_s=30), 0)
        self.start_empty("floe-1")
        self.check_records()

        # Even an empty majority waits for the last copy of the data.
        self.down()
        for lost in ("floe-1", "floe-2"):
            self.start_empty(lost)
        for lost in ("floe-2", "floe-1"):
            until(lambda: "waiting_for_seed" in self.findings(lost), f"{lost} waits for floe-3")
            self.assertNotIn(FOUNDING, self.output(self.containers[lost]))

    def test_a_clone_builds_the_same_layers_for_the_node_and_the_demo_under_two_tags(self) -> None:
        services = self.parse(ROOT / "compose.yaml", "floe", "demo")
        image = f"floe:{services['floe']['build']['args']['PROFILE']}"

        self.assertEqual([services[name]["image"] for name in ("floe", "demo")], [image, f"{image}-demo"])
        for key in ("build", "pull_policy"):
            self.assertEqual(services["floe"][key], services["demo"][key])
        self.assertEqual(services["floe"]["pull_policy"], "build")
        self.assertEqual(services["floe"]["build"]["context"], str(ROOT))

    def test_the_manual_removes_every_service_of_a_clone(self) -> None:
        [options] = re.findall(r"`docker compose (.*) down` removes all", (ROOT / "docs/deploy/compose.md").read_text())
        everything = self.parse(ROOT / "compose.yaml", options=["--profile", "*"])

        self.assertIn("floe-apps", everything)
        self.assertCountEqual(self.parse(ROOT / "compose.yaml", options=options.split()), everything)

    def test_a_clone_starts_a_node(self) -> None:
        self.check_node_of_clone()

    def test_a_clone_shows_the_demo(self) -> None:
        self.check_demo_of_clone()
