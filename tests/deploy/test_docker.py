"""`docker run` with the image, and the first mistakes of a new user."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
from pathlib import Path

from launcher.cluster import until

from .container import Container, Mount
from .engine import DATA_DIR, VERSION, EngineTest, is_served
from .tools import LIMIT_S, ROOT, floe_binary, run
from .traffic import writing, writing_natively

PORTS = {9092: 9092, 9192: 9192, 9392: 9392}
ONE_FLAG = ["serve", "--set", "topics.default_partitions=3"]
IMAGE_CONFIG = ["--config", "/etc/floe/floe.toml"]
GRACE_S = 30


class Docker(EngineTest):
    def serve(self, container: Container, *arguments: str) -> Container:
        self.await_output(self.launch(container, *arguments), "node started")
        until(lambda: self.passes(container, ["CMD", "floe", "node", "ready"]), "the node is ready")
        return container

    def refusal(self, container: Container, *arguments: str) -> str:
        self.assertIn(self.launch(container, *arguments).wait(GRACE_S), (1, 2))
        return self.output(container)

    def advised(self, output: str) -> list[str]:
        """The command that a message suggests, as a user pastes it after the image's name."""
        commands = re.findall(r":  (floe serve .*)", output)
        self.assertTrue(commands, output)
        return shlex.split(commands[0])

    def leave_topic(self, container: Container, topic: str, *arguments: str) -> None:
        self.serve(container, *arguments).execute("floe", "topic", "create", topic)
        self.assertEqual(container.stop(GRACE_S), 0)

    def test_one_more_flag_does_not_hide_the_data(self) -> None:
        volume = self.volume("data")
        node = self.create(volumes=[volume], ports=PORTS)
        self.leave_topic(node, "orders")

        message = self.refusal(node, *ONE_FLAG)
        self.assertFalse((volume.source / "floe-data").exists())

        self.assertIn(ONE_FLAG[-1], self.advised(message))
        self.serve(node, *self.advised(message))
        self.assertIn("orders", run(floe_binary(), "topic", "list"))

    def test_one_flag_less_does_not_hide_the_data(self) -> None:
        node = self.create(ports=PORTS)
        self.leave_topic(node, "orders", *ONE_FLAG)
        warning = self.output(node)
        self.assertIn("loopback", warning)

        for message in (warning, self.refusal(node)):
            self.serve(node, *self.advised(message))
            self.assertIn("orders", run(floe_binary(), "topic", "list"))
            self.assertEqual(node.stop(GRACE_S), 0)

    def test_nested_directories_of_earlier_releases_open_as_before(self) -> None:
        node = self.create(ports=PORTS)
        self.leave_topic(node, "outer")
        self.leave_topic(node, "inner", "serve", "--data-dir", "floe-data")
        self.assertIn(f"{DATA_DIR} also holds", self.output(node))

        self.assertIn("inner", self.serve(node, "serve").execute("floe", "topic", "list"))
        self.assertIn(f"{DATA_DIR} also holds", self.output(node))
        for port in PORTS:
            self.assertRaises(ConnectionRefusedError, socket.create_connection, (node.address, port))
        self.assertEqual(node.stop(GRACE_S), 0)

        self.assertIn("outer", self.serve(node).execute("floe", "topic", "list"))
        self.assertIn(f"{DATA_DIR}/floe-data also holds", self.output(node))

    def test_dev_and_serve_name_the_data_that_the_other_has_left(self) -> None:
        node = self.create(ports=PORTS)
        self.leave_topic(node, "outer")

        self.await_output(self.launch(node, "dev", "--nodes", "1", "--dir", str(DATA_DIR)), "try this")
        self.assertIn("which floe dev does not use", self.output(node))
        self.assertEqual(node.stop(GRACE_S), 0)

        self.assertIn("outer", self.serve(node).execute("floe", "topic", "list"))
        self.assertIn(f"floe dev --dir {DATA_DIR}", self.output(node))

    def test_dev_names_the_flag_that_makes_it_reachable(self) -> None:
        dev = self.create(ports={port: port for port in (9092, 9102, 9112, 9192, 9202, 9212, 9392, 8081)})
        self.await_output(self.launch(dev, "dev"), "nodes are running")
        self.assertIn("--all-interfaces", self.output(dev))
        self.assertFalse(is_served("http://127.0.0.1:9392"))
        self.assertEqual(dev.stop(GRACE_S), 0)
        self.assertIn("the data is temporary", self.output(dev))
        self.assertNotIn("no majority", self.output(dev).partition("nodes are running")[2])

        self.await_output(self.launch(dev, "dev", "--all-interfaces"), "nodes are running")
        self.assertNotIn("note:", self.output(dev))
        self.assertTrue(is_served("http://127.0.0.1:9392/api/v1/cluster"))
        self.assertTrue(is_served("http://127.0.0.1:8081/subjects"))

        run(floe_binary(), "topic", "create", "orders", "--partitions", 6)
        with writing("orders", {"bootstrap.servers": "127.0.0.1:9092"}), writing_natively("orders", []):
            self.assertRaises(ConnectionRefusedError, socket.create_connection, (dev.address, 9292))

    def test_the_demo_names_the_flags_that_make_it_reachable(self) -> None:
        demo = self.launch(self.create(), "demo", "--couriers", "5")
        self.await_output(demo, r"[1-9]\d* acknowledged")

        self.assertIn("--map 0.0.0.0:9390", self.output(demo))
        self.assertIn("--console 0.0.0.0:9395", self.output(demo))
        self.assertEqual(demo.stop(LIMIT_S), 0)

        for address in ("0.0.0.0:0", "0.0.0.0:65535", "9395", "10.77.0.250:9395"):
            self.assertIn("--console", self.refusal(demo, "demo", "--console", address))

    def test_an_unwritable_mount_is_explained(self) -> None:
        # Docker creates the source of a bind mount for root, and gives a tmpfs the mode of its mount point.
        for mode in (0o755, 0o770):
            mount = self.volume(f"mode-{mode:o}")
            os.chown(mount.source, 0, 0)
            mount.source.chmod(mode)
            node = self.create(volumes=[mount])

            for arguments in ([], ONE_FLAG):
                message = self.refusal(node, *arguments)
                for part in ("runs as user 10001:10001", f"{DATA_DIR} belongs to 0:0", "chown -R 10001:10001", "--user 0:0"):
                    self.assertIn(part, message)

        read_only = self.create(volumes=[Mount(self.volume("read-only").source, DATA_DIR, is_read_only=True)])
        self.assertIn("mounted read-only", self.refusal(read_only))

    def test_any_user_of_group_0_can_use_a_new_volume(self) -> None:
        volume = self.volume("data")
        self.leave_topic(self.create(volumes=[volume], user="1000:0"), "orders")

        self.assertIn("--user 1000:0", self.refusal(self.create(volumes=[volume])))

    def test_doctor_shows_advertised_addresses_that_miss_the_published_ports(self) -> None:
        def doctor(port: int) -> subprocess.CompletedProcess[str]:
            return subprocess.run([floe_binary(), "doctor", "--server", f"127.0.0.1:{port}"], capture_output=True, text=True, timeout=LIMIT_S)

        node = self.serve(self.create(ports={9592: 9092, 9692: 9192, 9792: 9392}))
        both = doctor(9692)
        self.assertEqual(both.returncode, 5)
        self.assertRegex(both.stderr, r"localhost:9192 .*\n.*FLOE_LISTENERS__CLIENT_ADVERTISED")
        self.assertRegex(both.stderr, r"localhost:9092 .*\n.*FLOE_LISTENERS__KAFKA_ADVERTISED")
        self.assertEqual(node.stop(GRACE_S), 0)

        node.spec.environment["FLOE_LISTENERS__CLIENT_ADVERTISED"] = "localhost:9692"
        self.await_image_check(self.launch(node))
        until(lambda: doctor(9692).returncode == 0, "the restarted node has no findings")
        only_kafka = doctor(9692)
        self.assertEqual(only_kafka.returncode, 0)
        self.assertEqual(re.findall(r"FLOE_\w+", only_kafka.stderr), ["FLOE_LISTENERS__KAFKA_ADVERTISED"])
        self.assertEqual(node.stop(GRACE_S), 0)

        node.spec.environment["FLOE_LISTENERS__KAFKA_ADVERTISED"] = "localhost:9592"
        self.await_image_check(self.launch(node))
        run(floe_binary(), "topic", "create", "orders", "--server", "127.0.0.1:9692")
        with writing("orders", {"bootstrap.servers": "127.0.0.1:9592"}):
            self.assertNotIn("advertises", doctor(9692).stderr)
            self.assertTrue(is_served("http://127.0.0.1:9792/api/v1/topics"))

    def test_the_example_with_other_ports_works_on_the_host_and_in_the_container(self) -> None:
        section = (ROOT / "docs/deploy/docker.md").read_text().partition("### Other ports or hosts")[2]
        example = section.split("```")[1]
        ports = {int(published): int(target) for published, target in re.findall(r"-p 127.0.0.1:(\d+):(\d+)", example)}
        node = self.launch(self.create(ports=ports, environment=dict(re.findall(r"-e (\w+)=(\S+)", example))))
        self.await_image_check(node)

        on_host = ["--server", "localhost:9692"]
        run(floe_binary(), "topic", "create", "greetings", *on_host)
        run(floe_binary(), "produce", "greetings", *on_host, text="hello\n")
        self.assertEqual(node.execute("floe", "consume", "greetings", "--number", "1"), "hello\n")

        node.execute("floe", "topic", "create", "orders")
        with writing("orders", {"bootstrap.servers": "127.0.0.1:9592"}):
            doctor = subprocess.run([floe_binary(), "doctor", *on_host], capture_output=True, text=True, timeout=LIMIT_S)
        self.assertEqual(doctor.returncode, 0, doctor)
        self.assertNotIn("advertises", doctor.stderr)

    def test_the_variable_of_kafka_causes_a_warning_unless_floe_has_its_own(self) -> None:
        node = self.create(environment={"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9592"})
        own = [*IMAGE_CONFIG, "--set", "listeners.kafka_advertised=localhost:9092"]

        for arguments, is_warned in [([], True), (IMAGE_CONFIG, True), (own, False)]:
            self.assertEqual(self.launch(node, "serve", "--check", *arguments).wait(GRACE_S), 0)
            self.assertEqual("FLOE_LISTENERS__KAFKA_ADVERTISED" in self.output(node), is_warned, arguments)

    def test_signals_end_every_command_as_process_1(self) -> None:
        node = self.create()
        self.serve(node, "serve", *IMAGE_CONFIG, "--set", f"listeners.client_advertised={node.address}:9192")
        node.execute("floe", "topic", "create", "orders")

        # The input stays open and empty. The last command blocks on it without an async runtime.
        stdin, writer = os.pipe()
        self.addCleanup(os.close, stdin)
        self.addCleanup(os.close, writer)
        commands = [["produce", "orders", "--server", f"{node.address}:9192"], ["cluster", "init", "--wait", "10m"], ["config", "show", "--config", "/proc/self/fd/0"]]

        client = self.create(user="0:0")
        for command in commands:
            for number in (signal.SIGTERM, signal.SIGINT):
                self.launch(client, *command, stdin=stdin)
                until(lambda: has_handler(client, number), f"{command} handles {number.name}", limit_s=GRACE_S)

                os.kill(client.process_id(), number)
                self.assertEqual(client.wait(GRACE_S), 128 + number, command)

    def test_the_health_check_follows_the_command_of_the_container(self) -> None:
        nodes = [[], ["floe", "serve"], ["serve", "--data-dir", "other", "--set", "listeners.client=127.0.0.1:7000"], ["dev", "--nodes", "1", "--base-port", "7000"]]
        _, *check = self.image.config["Healthcheck"]["Test"]

        for command in nodes:
            node = self.launch(self.create(), *command)
            self.await_image_check(node)

            os.kill(node.process_id(), signal.SIGSTOP)
            self.assertRaisesRegex(AssertionError, "exited with code 1", node.execute, *check)

        waiting = self.launch(self.create(), "serve", "--set", "cluster.bootstrap=manual")
        self.await_output(waiting, "node started")
        self.assertRaisesRegex(AssertionError, "exited with code 1.*not ready", waiting.execute, *check)

        self.await_image_check(self.launch(self.create(), "cluster", "init", "--wait", "10m"))

    def test_the_image_has_its_version_and_only_the_public_cas(self) -> None:
        index = json.loads(self.image.root.with_name("index.json").read_text())
        names = [manifest["annotations"]["io.containerd.image.name"] for manifest in index["manifests"]]
        self.assertCountEqual(names, ["docker.io/library/floe:latest", f"docker.io/library/floe:{VERSION}"])
        self.assertEqual(self.image.config["Labels"]["org.opencontainers.image.version"], VERSION)

        trusted = ssl.create_default_context(cafile=self.image.root / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()
        self.assertIn("ISRG Root X1", str(trusted))
        self.assertEqual(len(trusted), len(list(Path("/usr/share/ca-certificates/mozilla").iterdir())))

    def test_the_manual_publishes_ports_only_on_the_loopback_interface(self) -> None:
        for file in [ROOT / "README.md", ROOT / "scripts/package", *(ROOT / "docs").rglob("*.md")]:
            self.assertEqual(re.findall(r"-p \d+:\d+", file.read_text()), [], file)

    def test_git_ignores_the_keys_and_the_data_that_the_manual_creates(self) -> None:
        pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
        manual = "\n".join(page.read_text() for page in pages if page.parent.name != "adr")

        created = re.findall(r"docker compose cp \S+/(\S+) \.$", manual, re.MULTILINE)
        created += [f"{folder}/file" for folder in re.findall(r"floe [^`\n]*--(?:data-)?dir (?:\./)?([a-z][\w-]*)", manual)]
        for private in re.findall(r"\(umask 077.*", manual):
            created += re.findall(r"> (\w[\w.-]*)", private)
        self.assertLessEqual({"signing.pem", "secure-data/file", "admin.txt"}, set(created))

        checkout = self.directory / "checkout"
        run("git", "init", checkout)
        shutil.copy(ROOT / ".gitignore", checkout)
        self.assertCountEqual(run("git", "-C", checkout, "check-ignore", *created).splitlines(), created)


def has_handler(container: Container, number: int) -> bool:
    [mask] = re.findall(r"SigCgt:\t(\w+)", Path(f"/proc/{container.process_id()}/status").read_text())
    return bool(int(mask, 16) >> (number - 1) & 1)
