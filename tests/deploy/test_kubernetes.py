"""The rendered chart on real nodes: the procedures of docs/deploy/kubernetes.md, with clients inside and outside."""

import json
import math
import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

from launcher.cluster import until

from .app_client import CREATE_TOPIC, SIGN_TOKEN, check_round_trip
from .chart import APPS, BUCKETS, LAKE, REGISTRY, S3_LAKE, SECURED, SMALL, VARIANTS, Values
from .container import build_image
from .engine import get
from .kubernetes import DOMAIN, Kubernetes, Pod
from .network import HOST_ADDRESS
from .registry import Registry
from .tables import BUCKET, KEY_FILE, SCHEMA, STORE, await_speeds, positions, start_store
from .tools import DeployTest, floe_binary, run
from .traffic import writing, writing_natively

OPEN: Values = {**VARIANTS["node-port"], "settings": SMALL}
# Nothing answers at the address of a deleted pod. This is the timeout of Kafka's Java client; librdkafka's is 30 seconds.
INSIDE = {"bootstrap.servers": f"floe.{DOMAIN}:9092", "socket.connection.setup.timeout.ms": "10000"}
OUTSIDE = {"bootstrap.servers": ",".join(f"{HOST_ADDRESS}:{30092 + ordinal}" for ordinal in range(3))}
NATIVE_OUTSIDE = ",".join(f"{HOST_ADDRESS}:{30192 + ordinal}" for ordinal in range(3))
PASSWORD = "first-password"


class Pods(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.certificates = self.directory / "certificates"
        hosts = f"*.floe-headless.{DOMAIN},floe.{DOMAIN},{HOST_ADDRESS},*.example.com"
        run(floe_binary(), "cert", "ca", "--dir", self.certificates)
        run(floe_binary(), "cert", "node", "--dir", self.certificates, "--cluster", "floe", "--id", "1,2,3,4,5", "--host", hosts)
        files = {"tls.crt": "node-1-2-3-4-5.pem", "tls.key": "node-1-2-3-4-5.key", "ca.crt": "ca.pem"}
        secrets = {"floe-tls": {key: (self.certificates / file).read_text() for key, file in files.items()}, "floe-admin": {"user": f"admin:{PASSWORD}"}}
        images = dict.fromkeys(["floe:current", "floe:previous"], build_image(floe_binary(), self.directory / "current"))
        if previous := os.environ.get("FLOE_PREVIOUS_BIN"):
            images["floe:previous"] = build_image(Path(previous), self.directory / "previous")
        self.cluster = Kubernetes(self.directory, self.logs, images, secrets)
        self.addCleanup(self.cluster.close)

    def tearDown(self) -> None:
        self.assertEqual(self.cluster.faults, [])

    def floe(self, *arguments: str) -> str:
        """Runs `kubectl exec floe-0 -- floe ... --local /var/lib/floe`."""
        return self.cluster.pods[0].container.execute("floe", *arguments, "--local", "/var/lib/floe")

    def nodes(self) -> dict[int, Any]:
        return {node["id"]: node for node in json.loads(self.floe("node", "list", "-o", "json"))}

    def install(self, values: Values) -> None:
        self.cluster.apply(values)
        self.floe("topic", "create", "orders", "--partitions", "12")

    @contextmanager
    def clients(self, is_closed: bool = False) -> Iterator[tuple[set[str], set[str]]]:
        """Writes with a Kafka client and a native client on each side. Yields the Kafka addresses inside and outside."""
        login: dict[str, str] = {}
        options: list[str] = []
        if is_closed:
            ca, password = str(self.certificates / "ca.pem"), self.directory / "password"
            password.touch(0o600)
            password.write_text(PASSWORD)
            login = {"security.protocol": "SASL_SSL", "ssl.ca.location": ca, "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": PASSWORD}
            options = ["--ca", ca, "--user", "admin", "--password-file", str(password)]
        in_pod = self.cluster.network.inside()
        with (
            writing("orders", INSIDE | login, in_pod) as inside,
            writing("orders", OUTSIDE | login) as outside,
            writing_natively("orders", ["--server", f"floe.{DOMAIN}:9192", *options], in_pod),
            writing_natively("orders", ["--server", NATIVE_OUTSIDE, *options]),
        ):
            yield inside, outside

    def test_an_app_server_connects_to_a_closed_cluster_without_any_private_key(self) -> None:
        values = {**SECURED, **VARIANTS["single"], "settings": SMALL}
        self.cluster.apply(values)
        self.floe(*CREATE_TOPIC)
        [password] = re.findall(r"(?m)^password +(\S+)$", self.floe("user", "create", "apps"))
        self.floe("acl", "add", "--allow", "apps", "--operation", "read", "--operation", "write", "--topic", "positions")

        config = self.directory / "backend" / "apps.toml"
        run(floe_binary(), "apps", "init", "--config", config)
        self.cluster.secrets["floe-apps-keys"] = {file.name: file.read_text() for file in config.parent.iterdir()}
        self.cluster.secrets["floe-apps"] = {"username": "apps", "password": password}

        pod = self.cluster.create_deployed_pod(self.cluster.define({**values, "apps": {**APPS, "userSecretName": "floe-apps"}}))
        self.addCleanup(pod.container.remove)
        self.addCleanup(pod.ignore_probes)
        pod.start(self.logs)
        until(lambda: pod.is_ready or bool(self.cluster.faults), "the app server is ready")

        check_round_trip("http://{}:{}".format(*pod.port("public")), run(floe_binary(), *SIGN_TOKEN, "--config", config), "here")
        self.assertEqual({file.name for mount in pod.container.spec.mounts for file in mount.source.glob("*.*")}, {"apps.toml", "keys.json", "ca.crt"})

    def start_exporter(self, values: Values) -> Pod:
        """Fills a topic with 100 positions, and starts the exporter once its user and the topic's schema exist."""
        lake = {"topics": ["positions"], "interval": "1s", "schemas": {"positions": "position"}, "userSecretName": "floe-lake"}
        cluster = {**SECURED, **VARIANTS["single"], "settings": SMALL}
        self.cluster.apply(cluster)

        self.floe("topic", "create", "positions", "--partitions", "3")
        node = self.cluster.pods[0].container
        node.execute("floe", "schema", "add", "position", "-", "--type", "json", "--local", "/var/lib/floe", text=SCHEMA)
        login = ["--server", f"floe.{DOMAIN}:9192", "--ca", str(self.certificates / "ca.pem"), "--user", "admin"]
        run("env", f"FLOE_PASSWORD={PASSWORD}", *self.cluster.network.inside(), floe_binary(), "produce", "positions", *login, text=positions(range(100)))

        [password] = re.findall(r"(?m)^password +(\S+)$", self.floe("user", "create", "lake"))
        self.floe("acl", "add", "--allow", "lake", "--operation", "read", "--topic", "positions", "--group", "floe-lake")
        self.cluster.secrets["floe-lake"] = {"username": "lake", "password": password}

        pod = self.cluster.create_deployed_pod(self.cluster.define({**cluster, "lake": values | lake}))
        self.addCleanup(pod.container.remove)
        self.addCleanup(pod.ignore_probes)
        pod.start(self.logs)
        until(lambda: pod.is_ready or bool(self.cluster.faults), "the exporter is ready")
        return pod

    def test_the_exporter_of_a_closed_cluster_writes_a_table_to_a_volume(self) -> None:
        pod = self.start_exporter({**LAKE, "retention": "90d"})
        await_speeds(self.directory / LAKE["claimName"] / "positions", range(100), pod.container.is_running)

        metrics = "http://{}:{}/metrics".format(*pod.port("http"))
        until(lambda: 'floe_lake_rows_total{topic="positions"} 100\n' in get(metrics), "the metrics count the rows")
        self.assertEqual({file.name for mount in pod.container.spec.mounts for file in mount.source.glob("*.*")}, {"lake.toml", "ca.crt"})

        pod.ignore_probes()
        self.assertEqual(pod.container.stop(grace_s=30), 0)

    def test_the_status_of_the_tables_ignores_the_lost_and_found_folder_of_their_volume(self) -> None:
        pod = self.start_exporter(LAKE)
        await_speeds(self.directory / LAKE["claimName"] / "positions", range(100), pod.container.is_running)

        tables = json.loads(pod.container.execute("floe", "lake", "status", "--to", LAKE["to"], "-o", "json"))
        self.assertEqual([(table["table"], table["state"], table["rows"]) for table in tables], [("positions", "current", 100)])

    def test_the_exporter_of_a_closed_cluster_writes_a_table_to_a_bucket(self) -> None:
        start_store(self)
        self.cluster.secrets["lake-s3"] = {"keys": KEY_FILE}

        pod = self.start_exporter({**S3_LAKE, "to": BUCKET, "remote": {"endpoint": f"http://{STORE}", "keySecretName": "lake-s3"}})
        await_speeds(f"{BUCKET}/positions", range(100), pod.container.is_running)

    def test_the_settings_of_every_variant_pass_the_check(self) -> None:
        for name, values in VARIANTS.items():
            with self.subTest(name):
                self.cluster.define(values)
                pod = self.cluster.create_pod(0)
                try:
                    pod.container.execute(*pod.spec["command"], "--check")
                finally:
                    pod.container.remove()

    def test_pods_start_in_parallel_and_serve_clients_inside_and_outside(self) -> None:
        self.install(OPEN | REGISTRY)
        self.assertEqual({node: row["rack"] for node, row in self.nodes().items()}, {1: "zone-0", 2: "zone-1", 3: "zone-2"})
        self.assertEqual({pod.container.user_id() for pod in self.cluster.pods.values()}, {10001})
        with self.clients() as (inside, outside):
            self.cluster.pods[0].container.execute("floe", "doctor")
        self.assertEqual(inside, {f"floe-{ordinal}.floe-headless.{DOMAIN}:9092" for ordinal in range(3)})
        self.assertEqual(outside, set(OUTSIDE["bootstrap.servers"].split(",")))
        in_pod = self.cluster.network.inside()
        schema_id = Registry(f"http://floe.{DOMAIN}:8081", in_pod).register("orders")
        for ordinal in range(3):
            self.assertEqual(Registry(f"http://floe-{ordinal}.floe-headless.{DOMAIN}:8081", in_pod).name_of(schema_id), "orders")

    def test_a_release_that_has_lost_all_volumes_is_restored_from_its_bucket(self) -> None:
        remote = {"url": "/mnt/bucket", "newTopics": True, "uploadInterval": "1s", "backupInterval": "2s"}
        values = {**BUCKETS["folder"], "remote": remote, "settings": SMALL}
        self.install(values)
        self.cluster.pods[0].container.execute("floe", "produce", "orders", text="espresso\n")

        def is_saved() -> bool:
            topics = json.loads(self.floe("remote", "status", "-o", "json"))["topics"]
            return [(topic["restorable_offsets"], topic["lost_offsets"]) for topic in topics] == [(1, 0)]

        until(lambda: len(list(self.directory.glob("bucket/*/backups/*"))) > 1 and is_saved(), "a backup has the record")
        self.cluster.uninstall()
        for ordinal in range(3):
            self.cluster.delete_claim(f"data-floe-{ordinal}")

        [backups] = self.directory.glob("bucket/*/backups")
        self.cluster.apply({**values, "restore": {"enabled": True, "cluster": backups.parent.name}})
        self.assertEqual(self.cluster.pods, {})

        self.cluster.apply(values)
        self.assertIn("espresso", self.cluster.pods[2].container.execute("floe", "consume", "orders", "--offset", "start", "--until-end"))

    def test_a_single_pod_restarts_without_waiting_for_a_turn(self) -> None:
        self.cluster.has_zone_labels = False
        self.install({**VARIANTS["single"], "settings": SMALL, "stopTimeoutSeconds": 20})
        self.assertIsNone(self.nodes()[1]["rack"])
        with writing("orders", INSIDE, self.cluster.network.inside()):
            self.cluster.replace(0)
            self.cluster.await_ready()

    def test_a_rolling_upgrade_of_a_closed_cluster_fails_no_write(self) -> None:
        values = {**SECURED, "external": {"enabled": True, "host": HOST_ADDRESS}, "settings": SMALL}
        # The previous image may be too old for `floe cluster init`.
        self.install({**values, "settings": {**SMALL, "cluster.bootstrap": "auto"}, "image": {"repository": "floe", "tag": "previous"}})
        ca = str(self.certificates / "ca.pem")
        with self.assertRaisesRegex(AssertionError, "requires authentication"):
            run(floe_binary(), "topic", "list", "--server", f"{HOST_ADDRESS}:30192", "--ca", ca)
        before = {pod.container.address for pod in self.cluster.pods.values()}
        with self.clients(is_closed=True):
            # The previous image may have no schema registry.
            self.cluster.apply(values | REGISTRY)
        self.assertFalse(before & {pod.container.address for pod in self.cluster.pods.values()})
        login = ["--server", f"floe.{DOMAIN}:9192", "--ca", "/etc/floe/tls/ca.crt", "--user", "admin", "--password-file", "-"]
        self.cluster.pods[0].container.execute("floe", "doctor", *login, text=PASSWORD)
        self.floe("cluster", "upgrade")
        url, in_pod = f"https://floe.{DOMAIN}:8081", self.cluster.network.inside()
        with self.assertRaisesRegex(AssertionError, "status 401"):
            Registry(url, in_pod, ca).register("orders")
        registry = Registry(url, in_pod, ca, f"admin:{PASSWORD}")
        self.assertEqual(registry.name_of(registry.register("orders")), "orders")

    def test_pods_that_are_deleted_together_stop_one_at_a_time(self) -> None:
        self.install(OPEN)
        with self.clients(), ThreadPoolExecutor(3) as pool:
            downtimes = sorted(pool.map(self.cluster.replace, range(3)))
            self.cluster.await_ready()
        for (_, restarted_at), (next_stopped_at, _) in pairwise(downtimes):
            self.assertLess(restarted_at, next_stopped_at)

    def test_a_pod_with_a_new_volume_replaces_its_node(self) -> None:
        self.install(OPEN)
        with self.clients():
            self.cluster.replace(1, deletes_claim=True)
            self.cluster.await_ready()
            # The stop hook waits for the new volume's replicas, which the partitions then depend on.
            self.cluster.replace(0)
            self.cluster.await_ready()

    def install_with_one_seed(self) -> Values:
        values = {**SECURED, "seedNodes": 1, "settings": SMALL}
        self.install(values)
        until(lambda: all(node["votes"] for node in self.nodes().values()), "all nodes are metadata voters")
        until(lambda: len({node["copies"] for node in self.nodes().values()}) == 1, "every offsets partition is assigned three replicas")
        # This command waits for the reassignments that are still running.
        self.floe("cluster", "balance")
        return values

    def check_one_cluster(self) -> None:
        self.cluster.await_ready()
        self.assertEqual(sorted(self.nodes()), [1, 2, 3])
        self.assertIn("orders", self.floe("topic", "list"))

    def test_the_only_seed_rejoins_with_a_new_volume_although_its_name_appears_late(self) -> None:
        self.install_with_one_seed()
        self.cluster.dns_delay_s = 8
        self.cluster.replace(0, deletes_claim=True)
        self.check_one_cluster()

    def test_the_only_seed_with_a_new_volume_creates_no_second_cluster(self) -> None:
        self.install_with_one_seed()
        for pod in self.cluster.pods.values():
            pod.ignore_probes()
            pod.container.stop(30)
        # The first pod runs alone during this delay.
        self.cluster.dns_delay_s = 8
        self.cluster.replace(0, deletes_claim=True)
        self.cluster.dns_delay_s = 0
        with self.assertRaisesRegex(AssertionError, "floe cluster init"):
            self.floe("node", "ready")
        self.cluster.replace(1)
        self.cluster.replace(2)
        self.check_one_cluster()

    def test_a_second_installation_keeps_the_cluster_on_the_old_volumes(self) -> None:
        self.install(OPEN)
        self.cluster.uninstall()
        self.cluster.apply(OPEN)
        self.check_one_cluster()

    def test_with_more_seeds_the_first_pod_waits_for_the_others_on_a_new_volume(self) -> None:
        self.cluster.apply({**self.install_with_one_seed(), "seedNodes": 3})
        for pod in self.cluster.pods.values():
            pod.ignore_probes()
            pod.container.stop(30)
        # The first pod runs alone during this delay.
        self.cluster.dns_delay_s = 8
        self.cluster.replace(0, deletes_claim=True)
        self.cluster.dns_delay_s = 0
        self.cluster.replace(1)
        self.cluster.replace(2)
        self.check_one_cluster()

    def test_scaling_to_five_nodes_and_back_fails_no_write(self) -> None:
        self.install(OPEN)
        first_pods = dict(self.cluster.pods)
        with self.clients():
            self.cluster.apply({**OPEN, "replicas": 5})
            self.floe("cluster", "balance")
            self.assertEqual([node for node, row in sorted(self.nodes().items()) if row["leaders"] > 0], [1, 2, 3, 4, 5])
            for node in (5, 4):
                # A removed node exits.
                self.cluster.pods[node - 1].ignore_probes()
                self.floe("node", "remove", str(node))
                until(lambda: not self.cluster.pods[node - 1].container.is_running(), f"node {node} has exited")
            self.cluster.apply(OPEN)
            self.assertEqual(sorted(self.nodes()), [1, 2, 3])
        self.assertEqual(self.cluster.pods, first_pods)
        # With a new volume, the id of a removed node can be used again.
        self.cluster.delete_claim("data-floe-3")
        self.cluster.apply({**OPEN, "replicas": 4})
        self.assertEqual(sorted(self.nodes()), [1, 2, 3, 4])

    def log(self, ordinal: int) -> str:
        return (self.logs / f"floe-{ordinal}.log").read_text()

    def await_broken_links(self, ordinals: range) -> None:
        until(lambda: all("this node cannot reach it" in self.log(ordinal) for ordinal in ordinals), "the peers have noticed the unreachable pod")

    def crash(self, ordinal: int) -> None:
        pod = self.cluster.pods.pop(ordinal)
        pod.ignore_probes()
        pod.container.remove()

    def test_a_pod_without_a_cluster_stops_without_a_turn(self) -> None:
        self.cluster.define({**SECURED, "settings": SMALL, "stopTimeoutSeconds": 10})
        self.cluster.start(0)
        until(lambda: "waiting for a seed" in self.log(0), "the node runs")

        self.cluster.pods[0].terminate()
        self.assertEqual(self.cluster.faults, [])

    def test_a_stop_hook_waits_despite_failing_dns_and_its_node_does_not_satisfy_init(self) -> None:
        self.install(OPEN)
        self.floe("cluster", "init", "--if-not-exists")
        self.cluster.pods[2].terminate()

        for is_failing in (False, True):
            self.cluster.dns.is_failing = is_failing
            with self.assertRaisesRegex(AssertionError, "may not stop yet"):
                self.floe("node", "prestop", "--wait", "3s")

        with self.assertRaisesRegex(AssertionError, "shutting down"):
            self.floe("cluster", "init", "--if-not-exists")

    def add_pod_that_dns_denies(self) -> None:
        self.cluster.dns.cache_s = math.inf
        self.assertIsNone(self.cluster.dns.lookup(f"floe-3.floe-headless.{DOMAIN}"))
        self.cluster.start(3)
        self.await_broken_links(range(3))

    def test_a_new_pod_gets_no_partitions_while_dns_denies_its_name(self) -> None:
        self.install(OPEN)
        self.add_pod_that_dns_denies()

        self.floe("topic", "create", "early", "--partitions", "4")
        self.assertEqual(self.nodes()[4]["copies"], 0)

        self.cluster.dns.cache_s = 0
        self.cluster.await_ready()

    def test_restarted_pods_elect_leaders_while_dns_denies_the_name_of_a_new_pod(self) -> None:
        self.install(OPEN)
        self.cluster.apply({**OPEN, "podAnnotations": {"restart": "1"}})
        until(lambda: self.nodes()[3]["leaders"] > 0, "node 3 leads partitions")
        self.add_pod_that_dns_denies()

        self.crash(2)
        for partition in range(12):
            self.cluster.pods[0].container.execute("floe", "produce", "orders", "--partition", str(partition), text="espresso\n")
        self.floe("node", "ready")

    def test_a_restarted_pod_is_offered_no_leadership_while_dns_has_its_old_address(self) -> None:
        self.install({**OPEN, "settings": {**SMALL, "log.level": "info,floe_broker::features::leadership=debug"}})
        self.cluster.dns.cache_s = math.inf
        self.cluster.replace(2)
        self.await_broken_links(range(2))

        self.floe("topic", "create", "early", "--partitions", "3")
        # The hook is refused for longer than the probation of a restarted node.
        with self.assertRaisesRegex(AssertionError, "may not stop yet"):
            self.floe("node", "prestop", "--wait", "8s")
        self.assertEqual(self.nodes()[3]["leaders"], 0)
        self.assertEqual((self.log(0) + self.log(1)).count("leadership transfer failed"), 0)

        self.cluster.dns.cache_s = 0
        until(lambda: self.nodes()[3]["leaders"] > 0, "node 3 leads partitions again")
