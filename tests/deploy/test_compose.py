"""The Compose files on real nodes, with clients on the host and in another container."""

import json
import re
import subprocess
from pathlib import Path

from launcher.cluster import until

from .app_client import CREATE_TOPIC, SIGN_TOKEN, check_round_trip
from .compose import ComposeTest
from .engine import get, is_served
from .tables import BUCKET, KEY_FILE, STORE, await_speeds, positions, start_store
from .tools import LIMIT_S, PACKAGING, ROOT, floe_binary, run

SINGLE = PACKAGING / "compose/single.yaml"
CLUSTER = PACKAGING / "compose/cluster.yaml"
RECORDS = "".join(f"{number}\n" for number in range(100))
# Without a schema, a value stays JSON text.
SPEED = "(floe_value->>'speed')::int"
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

        self.assertLessEqual({"floe-apps", "floe-lake"}, everything.keys())
        self.assertCountEqual(self.parse(ROOT / "compose.yaml", options=options.split()), everything)

    def test_a_clone_starts_a_node(self) -> None:
        self.check_node_of_clone()

    def test_a_clone_shows_the_demo(self) -> None:
        self.check_demo_of_clone()


class Exporter(ComposeTest):
    def write_variables(self, **variables: str) -> list[str]:
        """Returns the options with which Compose reads the variables."""
        file = self.directory / "variables"
        file.write_text("".join(f"FLOE_LAKE_{name.upper()}={value}\n" for name, value in variables.items()))
        return ["--env-file", str(file)]

    def await_table(self, table: Path | str, speeds: range) -> None:
        await_speeds(table, speeds, self.containers["floe-lake"].is_running, SPEED)

    def check_table_in_volume(self) -> None:
        self.await_healthy()
        table = self.directory / "floe-lake/lake/positions"
        run(floe_binary(), "topic", "create", "positions", "--partitions", 3)
        run(floe_binary(), "produce", "positions", text=positions(range(100)))
        self.await_table(table, range(100))

        self.assertEqual(self.containers["floe-lake"].stop(grace_s=10), 0)
        run(floe_binary(), "produce", "positions", text=positions(range(100, 150)))
        self.start("floe-lake")
        self.await_table(table, range(150))

        self.await_healthy()
        until(lambda: 'floe_lake_rows_total{topic="positions"} 50\n' in get("http://127.0.0.1:9892/metrics"), "the metrics count the new rows")
        self.assertTrue(is_served("http://127.0.0.1:9892/readyz"))

    def test_a_clone_keeps_a_table_in_a_volume_and_is_unhealthy_once_it_stops(self) -> None:
        self.up(self.parse(ROOT / "compose.yaml", "floe-lake"))
        self.assertEqual(self.services["floe-lake"]["image"], self.services["floe"]["image"])
        self.check_table_in_volume()

        run(floe_binary(), "topic", "delete", "positions", "--yes")
        self.assertTrue(self.is_healthy("floe-lake"), "a table outlives its topic")

        run(floe_binary(), "topic", "create", "positions", "--partitions", 3)
        until(lambda: not is_served("http://127.0.0.1:9892/readyz"), "the table has stopped")
        self.assertFalse(self.is_healthy("floe-lake"))

    def test_three_nodes_keep_a_table_in_a_volume(self) -> None:
        self.up(self.parse(CLUSTER, "floe-lake", options=self.write_variables(interval="1s")))
        self.check_table_in_volume()

    def test_it_is_off_by_default_and_its_memory_is_the_limit_of_its_container(self) -> None:
        for file in (ROOT / "compose.yaml", SINGLE, CLUSTER):
            self.assertNotIn("floe-lake", self.parse(file))

            for options, mebibytes in (([], 512), (self.write_variables(memory="300MiB"), 300)):
                service = self.parse(file, "floe-lake", options=options)["floe-lake"]
                self.assertEqual(int(service["mem_limit"]), mebibytes << 20)
                self.assertIn(f"--memory={mebibytes}MiB", service["command"])

    def write_secrets(self) -> Path:
        """Returns a further Compose file, which secures the node and gives the exporter its credentials."""
        folder = self.directory / "secrets"
        run(floe_binary(), "cert", "ca", "--dir", folder)
        run(floe_binary(), "cert", "node", "--dir", folder, "--cluster", "floe", "--id", 1, "--host", "floe,127.0.0.1")
        config = f'[remote]\nendpoint = "http://{STORE}"\nkey_file = "/run/secrets/keys"\n'
        for name, text in {"first-user": "admin:compose-password", "password": "compose-password", "keys": KEY_FILE, "lake.toml": config}.items():
            (folder / name).write_text(text)
        run("chmod", "-R", "a+r", folder)

        node = {"TLS__CERT": "node-1.pem", "TLS__KEY": "node-1.key", "TLS__CA": "ca.pem", "ACCESS__FIRST_USER_FILE": "first-user"}
        exporter = {"CA": "ca.pem", "PASSWORD_FILE": "password"}
        services = {
            "floe": {"secrets": [*node.values()], "environment": {"FLOE_ACCESS__CLOSED": "true", **secret_paths(node)}},
            "floe-lake": {"secrets": [*exporter.values(), "keys", "lake.toml"], "environment": {"FLOE_USER": "admin", **secret_paths(exporter)}},
        }

        file = self.directory / "secured.yaml"
        file.write_text(json.dumps({"services": services, "secrets": {secret.name: {"file": str(secret)} for secret in folder.iterdir()}}))
        return file

    def test_secrets_connect_it_to_a_closed_node_and_a_bucket(self) -> None:
        start_store(self)
        variables = self.write_variables(topics="posi*", to=BUCKET, config="/run/secrets/lake.toml", interval="1s")
        self.up(self.parse(SINGLE, "floe-lake", options=["--file", str(self.write_secrets()), *variables]))
        self.await_healthy()

        exporter = self.containers["floe-lake"]
        for topic in ("orders", "positions"):
            exporter.execute("floe", "topic", "create", topic)
            exporter.execute("floe", "produce", topic, text=positions(range(100)))
        self.await_table(f"{BUCKET}/positions", range(100))

        self.assertTrue(self.is_healthy("floe-lake"))
        self.assertNotIn("orders", get("http://127.0.0.1:9892/metrics"))


def secret_paths(files: dict[str, str]) -> dict[str, str]:
    return {f"FLOE_{variable}": f"/run/secrets/{file}" for variable, file in files.items()}
