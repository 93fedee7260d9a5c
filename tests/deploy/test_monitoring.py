"""The alert rules and the dashboard's queries, checked with promtool and against a Prometheus that scrapes a real cluster.

The user and the scrape job are those of docs/deploy/monitoring.md."""

# mypy: disable-error-code="import-not-found"

import json
import math
import re
import signal
import subprocess
import time
import unittest
import urllib.parse
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from launcher.cluster import Cluster, until

from .app_client import CREATE_TOPIC, SIGN_TOKEN, check_round_trip
from .engine import is_served
from .kafka_site import Site
from .page import Page, client_settings, secured_cluster, start
from .tools import PACKAGING, ROOT, DeployTest, floe_binary, run

ALERTS = PACKAGING / "monitoring" / "alerts.yaml"
RULE_TESTS = Path(__file__).with_name("alerts.test.yaml")
PROMETHEUS = "127.0.0.1:9090"
# With five nodes, a group's coordinator lacks a replica of some partitions.
NODES = (1, 2, 3, 4, 5)
PARTITIONS, READ, UNREAD = 10, 3, 7
# The queries of these panels may be zero in a healthy cluster without running consumers. All others must be positive.
MAY_BE_ZERO = {"Errors", "Warnings", "Offline partitions", "Under-replicated", "Partitions with problems", "Produce requests waiting for memory", "Members", "Client connections"}
MAY_BE_ZERO |= {"Upload backlog", "Failed bucket requests per minute", "Memory for the bucket", "Failed and lost jobs per minute"}
MAY_BE_ZERO |= {"Time behind the source", "Mirror lag", "Mirror problems"}
# The public key of an identity provider that issues no token.
KEY_SET = {"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}


def dashboard_queries(of_apps: bool = False) -> list[tuple[str, str]]:
    """Returns each query of the nodes or the app servers with the title of its panel, after replacing Grafana's variables."""
    panels = json.loads((PACKAGING / "monitoring" / "dashboard.json").read_text())["panels"]
    queries = [(panel["title"], target["expr"]) for panel in panels for target in panel.get("targets", [])]
    return [(title, query.replace("$job", "floe").replace("$__rate_interval", "5m")) for title, query in queries if ("$job-apps" in query) == of_apps]


def shortened_rules() -> str:
    """Returns the rules with each minute shortened to two seconds."""
    return re.sub(r"\b(\d+)(?:m| \* 60)\b", lambda minutes: f"{2 * int(minutes[1])}{'s' if minutes[0].endswith('m') else ''}", ALERTS.read_text())


class Rules(unittest.TestCase):
    def test_promtool_accepts_the_rules_and_their_unit_tests_pass(self) -> None:
        self.assertIn("SUCCESS", run("promtool", "check", "rules", ALERTS))
        self.assertIn("SUCCESS", run("promtool", "test", "rules", RULE_TESTS))

    def test_every_alert_is_tested_and_documented(self) -> None:
        alerts = set(re.findall(r"alert: (\w+)", ALERTS.read_text()))
        self.assertEqual(alerts, set(re.findall(r'alertname="(\w+)"', RULE_TESTS.read_text())))
        self.assertEqual(alerts, set(re.findall(r"`(Floe\w+)`", (ROOT / "docs/deploy/monitoring.md").read_text())))


class Monitored(DeployTest):
    """A secured cluster, and a Prometheus with the page's user and job."""

    def monitor(self, cluster: Cluster, nodes: Sequence[int], rules: str, other_jobs: str = "") -> None:
        self.cluster = cluster
        # The queries and alerts report failed nodes.
        cluster.tests_failover = True
        self.addCleanup(cluster.end)
        start(cluster, nodes)
        targets = json.dumps([cluster.address(node, "http") for node in nodes])
        page = Page("monitoring.md", cluster, {'["db1:9392", "db2:9392", "db3:9392"]': targets, "scrape_interval: 15s": "scrape_interval: 2s"}, {})
        [password] = re.findall(r"(?m)^password +(\S+)$", page.run("floe user create"))
        (self.directory / "floe-password").write_text(password)
        page.run("floe acl add")
        (self.directory / ALERTS.name).write_text(rules)
        file = self.directory / "prometheus.yml"
        file.write_text("\n".join(["global: {evaluation_interval: 2s}", *page.blocks("yaml"), other_jobs]))
        self.spawn("prometheus", "prometheus", f"--config.file={file}", f"--storage.tsdb.path={self.directory / 'tsdb'}", f"--web.listen-address={PROMETHEUS}")
        until(self.is_scraping, "Prometheus scrapes all nodes", pause_s=0.5)

    def get(self, path: str, **parameters: str) -> Any:
        with urllib.request.urlopen(f"http://{PROMETHEUS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=30) as response:
            return json.load(response)["data"]

    def values(self, query: str) -> list[float]:
        """Returns the values of a query that Grafana could draw."""
        values = [float(series["value"][1]) for series in self.get("query", query=query)["result"]]
        return [value for value in values if math.isfinite(value)]

    def is_scraping(self) -> bool:
        try:
            return self.values('sum(up{job="floe"})') == [len(self.cluster.nodes)]
        except OSError:
            return False

    def await_value(self, query: str, expected: float) -> None:
        until(lambda: self.values(query) == [expected], f"{query} is {expected}", limit_s=60, pause_s=0.5)

    def await_alerts(self, *names: str, meanwhile: Callable[[], None] = lambda: time.sleep(0.5)) -> None:
        missing = set(names)
        deadline = time.monotonic() + 120
        while missing:
            self.assertLess(time.monotonic(), deadline, f"{missing} did not fire")
            meanwhile()
            missing -= {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"}

    def create_bucket(self) -> list[str]:
        """Returns the settings for a folder as the bucket."""
        self.bucket = self.directory / "bucket"
        self.bucket.mkdir()
        return [f"remote.url={self.bucket}", "remote.upload_interval=1s", "remote.backup_interval=2s"]

    def fill_tiered_topic(self) -> None:
        """Creates the topic `archive`, whose replicas delete their records as soon as they are uploaded."""
        self.cluster.run("topic", "create", "archive", "--partitions", 1, "--set", "remote.storage.enable=true", "--set", "local.retention.ms=1")
        run(*self.cluster.command("produce", "archive"), text="espresso\n")
        self.await_value("sum(floe_remote_stored_bytes) > bool 0", 1)


class Healthy(Monitored):
    def setUp(self) -> None:
        super().setUp()
        self.sources = self.directory / "sources"
        self.sources.mkdir()
        self.monitor(secured_cluster(self.directory, NODES, "limits.memory=512 MiB", f"mirror.sources={self.sources}", *self.create_bucket()), NODES, ALERTS.read_text())

    def mirror_another_cluster(self) -> None:
        source = Cluster(str(floe_binary()), self.sources, 20500)
        self.addCleanup(source.end)
        source.settings.append("storage.journal_size=256 MiB")
        source.start(1, seeds=[1])
        source.run("topic", "create", "visits")
        run(*source.command("produce", "visits"), text="espresso\n")

        (self.sources / "old.toml").write_text(f'bootstrap = ["{source.address(1, "kafka")}"]')
        self.cluster.run("mirror", "add", "old", "--topics", "visits")

    def write_to_each_partition(self, count: int) -> None:
        lines = [json.dumps({"partition": partition, "value": "espresso"}) + "\n" for partition in range(PARTITIONS)] * count
        run(*self.cluster.command("produce", "orders", "--input", "json"), text="".join(lines))

    def await_panel(self, title: str, expected: float) -> None:
        [query] = [query for panel, query in dashboard_queries() if panel == title]
        self.await_value(query, expected)

    def has_read_from_bucket(self) -> bool:
        self.cluster.run("consume", "archive", "--offset", "start", "--until-end")
        return self.values("sum(floe_remote_downloaded_bytes_total) > bool 0") == [1]

    def test_every_query_returns_data_and_follows_the_cluster(self) -> None:
        self.cluster.run("topic", "create", "orders", "--partitions", PARTITIONS)
        self.write_to_each_partition(READ)
        self.cluster.run("consume", "orders", "--group", "billing", "--until-end")
        self.write_to_each_partition(UNREAD)
        self.await_panel("Consumer lag", PARTITIONS * UNREAD)
        self.assertLess(self.values("count(floe_group_lag_records)")[0], PARTITIONS)
        until(lambda: self.values("group_topic:floe_group_lag_records:sum") == [PARTITIONS * UNREAD], "the recorded lag is right")
        for title in ("Under-replicated", "Offline partitions", "Errors"):
            self.await_panel(title, 0)

        self.cluster.run("queue", "create", "mailer", "--topic", "orders")
        self.await_panel("Queue lag", PARTITIONS * (READ + UNREAD))

        self.write_to_each_partition(1)
        self.fill_tiered_topic()
        until(self.has_read_from_bucket, "a consumer reads from the bucket", pause_s=1)
        self.mirror_another_cluster()
        for title, query in dashboard_queries():
            until(lambda: bool(self.values(query)), f"the panel '{title}' has data", limit_s=20)
            if title not in MAY_BE_ZERO and "follower" not in query:
                until(lambda: any(value > 0 for value in self.values(query)), f"the panel '{title}' shows activity", limit_s=20)
        self.assertEqual(self.get("label/job/values", **{"match[]": "floe_build_info"}), ["floe"])

        rules = [rule for group in self.get("rules")["groups"] for rule in group["rules"]]
        self.assertEqual({rule["health"] for rule in rules}, {"ok"})
        # A rule with a misspelled metric or label is valid, but never fires.
        for rule in rules:
            for selector in re.findall(r"[\w:]*floe_[\w:]+(?:\{[^}]*\})?|\bup\{[^}]*\}", rule["query"]):
                # A healthy cluster has no findings, and this one no exporter, so the tests with faults check those metrics.
                if not selector.startswith(("floe_finding_active", "floe_lake_")):
                    self.assertTrue(self.values(selector), f"{rule['name']} reads {selector}, which has no series")
        for role in ("server", "ca"):
            self.await_value(f'count(count by (instance) (floe_tls_certificate_expiry_timestamp_seconds{{role="{role}"}} > time()))', len(NODES))

        self.cluster.kill(5)
        self.await_panel("Nodes up", 4)
        self.await_panel("Consumer lag", PARTITIONS * (UNREAD + 1))
        expected = {"FloeNodeDown", "FloeUnderReplicatedPartitions", "FloeWarning"}
        until(lambda: expected <= {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"]}, f"{expected} are pending")
        self.await_value('count(ALERTS{alertname="FloeWarning", finding="nodes_silent", node_id=""})', 1)


class AppServers(Monitored):
    def test_every_panel_shows_the_traffic(self) -> None:
        job = '  - {job_name: floe-apps, scrape_interval: 1s, static_configs: [{targets: ["127.0.0.1:9793"]}]}'
        self.monitor(secured_cluster(self.directory, NODES[:3]), NODES[:3], ALERTS.read_text(), job)
        self.cluster.run(*CREATE_TOPIC)

        config = self.directory / "apps.toml"
        self.spawn("apps", *self.cluster.command("apps", "serve", "--init", "--config", config))
        self.await_value("floe_apps_ready", 1)

        url = "http://127.0.0.1:9792"
        token = run(floe_binary(), *SIGN_TOKEN, "--config", config).strip()
        watch = urllib.request.Request(f"{url}/v1/watch?key=positions/delivery-17", headers={"Authorization": f"Bearer {token}"})
        self.enterContext(urllib.request.urlopen(watch, timeout=30))

        def shows_traffic(query: str) -> bool:
            check_round_trip(url, token, "here")
            self.assertFalse(is_served(watch.full_url), "a request without a token is refused")
            return any(value > 0 for value in self.values(query))

        queries = [query for _, query in dashboard_queries(of_apps=True)]
        self.assertTrue(queries)
        for query in queries:
            until(lambda: shows_traffic(query), f"{query} shows activity", limit_s=20, pause_s=0.5)


class Exporter(Monitored):
    def test_alerts_fire_for_real_faults(self) -> None:
        job = '  - {job_name: floe-lake, scrape_interval: 1s, static_configs: [{targets: ["127.0.0.1:9892"]}]}'
        self.monitor(secured_cluster(self.directory, NODES[:3], "limits.memory=256 MiB"), NODES[:3], shortened_rules(), job)
        topics = ("healthy", "replaced", "trimmed", "damaged")
        for topic in topics:
            self.cluster.run("topic", "create", topic, "--partitions", 1)
            run(*self.cluster.command("produce", topic), text="espresso\n")

        lake = self.directory / "lake"
        options = ["--topics", ",".join(topics), "--to", lake]
        self.cluster.run("lake", "run", *options, "--once")

        self.cluster.run("topic", "delete", "replaced", "--yes")
        self.cluster.run("topic", "create", "replaced", "--partitions", 1)
        for topic in ("trimmed", "damaged"):
            run(*self.cluster.command("produce", topic), text="ristretto\n")
        self.cluster.run("topic", "trim", "trimmed", "--before", "end", "--yes")
        # A file in place of the folder makes every write fail, even for root.
        (lake / "damaged/data").rename(self.directory / "moved")
        (lake / "damaged/data").touch()

        self.spawn("lake", *self.cluster.command("lake", "run", *options, "--interval", "1s", "--listen", "127.0.0.1:9892"))
        self.await_alerts("FloeLakeTableStopped", "FloeLakeRecordsSkipped", "FloeLakeTableStale")
        alerts = {(alert["labels"]["alertname"], alert["labels"]["topic"]) for alert in self.get("alerts")["alerts"] if "Lake" in alert["labels"]["alertname"]}
        self.assertEqual(alerts, {("FloeLakeTableStopped", "replaced"), ("FloeLakeRecordsSkipped", "trimmed"), ("FloeLakeTableStale", "damaged")})

        (lake / "damaged/data").unlink()
        (self.directory / "moved").rename(lake / "damaged/data")
        self.cluster.run("lake", "resume", "replaced", "--to", lake, "--from", "start", "--yes")
        self.await_value('absent(ALERTS{alertname=~"FloeLakeTable.*"})', 1)


class Recovering(Monitored):
    def test_the_lag_is_exact_while_the_replica_of_the_coordinator_is_far_behind(self) -> None:
        cluster, groups, records = secured_cluster(self.directory, NODES[:3], "limits.memory=256 MiB"), 12, 50_000
        self.monitor(cluster, NODES[:3], ALERTS.read_text())
        site = Site(client_settings(cluster, "admin"))
        cluster.run("topic", "create", "orders")
        for group in range(groups):
            site.commit(f"group-{group}", "orders", 0)
        throttle = ConfigEntry("leader.replication.throttled.rate", "1000", incremental_operation=AlterConfigOpType.SET)
        for node in ("1", "2"):
            [done] = site.admin.incremental_alter_configs([ConfigResource("broker", node, incremental_configs=[throttle])]).values()
            done.result(60)
        cluster.stop(3)
        cluster.fill("orders", 1, records)
        self.await_value("sum(up)", 2)
        cluster.launch(3)
        third = f'{{instance="{cluster.address(3, "http")}"}}'
        is_behind = f"floe_group_committed_offset{third} and on () floe_partition_high_watermark{third} < {records}"
        until(lambda: bool(self.values(f"{is_behind} and on () max(floe_partition_high_watermark) == {records}")), "node 3 coordinates a group", pause_s=0.5)
        [panel] = [query for title, query in dashboard_queries() if title == "Consumer lag"]
        until(lambda: self.values(panel) == [records] * groups and bool(self.values(is_behind)), "the lag is exact", limit_s=20, pause_s=0.5)
        self.assertEqual(self.values(f"floe_group_lag_records{third}"), [])
        self.assertEqual(set(self.values("floe_group_lag_records")), {records}, "the other coordinators still report the lag")


class BucketLost(Monitored):
    def test_alerts_fire_while_the_bucket_is_gone(self) -> None:
        self.monitor(secured_cluster(self.directory, NODES[:3], "limits.memory=256 MiB", *self.create_bucket()), NODES[:3], shortened_rules())
        self.fill_tiered_topic()
        self.await_value("max(floe_remote_backup_timestamp_seconds) > bool 0", 1)
        site = Site(client_settings(self.cluster, "admin"))
        consumer = Consumer({**site.settings, "group.id": "unused", "enable.auto.commit": False, "log_level": 2})
        self.addCleanup(consumer.close)

        def read_from_start() -> None:
            """It succeeds until the replicas have deleted the record."""
            consumer.assign([TopicPartition("archive", 0, 0)])
            consumer.poll(1)
            time.sleep(0.5)

        moved = self.bucket.rename(self.directory / "moved")
        self.await_alerts("FloeDownloadsFailing", meanwhile=read_from_start)
        site.write("archive", [b"espresso"])
        self.await_alerts("FloeUploadsFailing", "FloeBackupStale")
        moved.rename(self.bucket)
        self.await_value('absent(ALERTS{alertname=~"Floe(Upload|Download|Backup).*"})', 1)


class Degraded(Monitored):
    """Alerts must fire for real faults."""

    def setUp(self) -> None:
        super().setUp()
        self.keys, self.revoked = self.directory / "keys.json", self.directory / "certificates" / "ca.crl"
        tokens = ["oauth.issuer=https://example.com", "oauth.audience=floe", "oauth.principal_claim=sub", f"oauth.jwks_file={self.keys}"]
        # A paused node must remain a member of its groups.
        cluster = secured_cluster(self.directory, NODES[:3], "limits.memory=256 MiB", "raft.suspect_after=3s", "raft.fence_after=3s", f"tls.crl={self.revoked}", *tokens)
        self.keys.write_text(json.dumps(KEY_SET))
        run(floe_binary(), "cert", "revoke", "--dir", self.revoked.parent)
        cluster.give_own_disk(3)
        self.monitor(cluster, NODES[:3], shortened_rules())
        self.site = Site(client_settings(cluster, "admin"))

    def check_lag_series(self) -> None:
        self.cluster.run("topic", "create", "events")
        self.site.write("events", [b"espresso"] * 10)
        lag = "group_topic:floe_group_lag_records:sum"
        # Group names are chosen by clients, and can contain the delimiters of the metrics format.
        for group, offset, expected in (("ahead", 99, 0), ('a "quoted" name', 4, 6), ("DOMAIN\\name\\", 3, 7)):
            self.site.commit(group, "events", offset)
            self.await_value(f"{lag}{{group={json.dumps(group)}}}", expected)
        self.cluster.run("topic", "delete", "events")
        self.await_value(f"absent({lag})", 1)

    def check_overload(self) -> None:
        """Forty Kafka producers write to node 1, whose followers are paused for most of the time."""
        self.cluster.run("topic", "create", "orders")
        self.cluster.run("cluster", "elect", "--topic", "orders", "--to", 1)
        producers = [Producer({**self.site.settings, "max.in.flight": 1, "log_level": 2}) for _ in range(40)]

        def flood() -> None:
            for producer in producers:
                producer.poll(0)
                if not len(producer):
                    producer.produce("orders", bytes(900_000))
            for action, duration_s in ((signal.SIGSTOP, 0.8), (signal.SIGCONT, 0.3)):
                for node in (2, 3):
                    self.cluster.nodes[node].send_signal(action)
                time.sleep(duration_s)

        self.await_alerts("FloeCommitLatencyHigh", "FloeProducersThrottled", meanwhile=flood)
        for producer in producers:
            producer.purge()

    def check_stalled_group(self) -> None:
        self.cluster.run("topic", "create", "payments")
        self.site.commit("stalled", "payments", 0)

        def write() -> None:
            self.site.write("payments", [b"espresso"] * 1000)
            time.sleep(1)

        self.await_alerts("FloeConsumerLagGrowing", meanwhile=write)

    def test_the_health_check_works_on_a_node_that_started_without_free_space(self) -> None:
        self.cluster.stop(3)
        with self.cluster.full_disk(3):
            with self.assertRaisesRegex(OSError, "No space left"):
                (self.directory / "3" / "filler").write_bytes(bytes(128 << 20))
            self.cluster.launch(3)
            command = [str(floe_binary()), "node", "ready", "--local", str(self.cluster.data_directory(3))]
            until(lambda: subprocess.run(command, capture_output=True, timeout=60).returncode == 0, "the health check passes")

    def test_alerts_fire_for_real_faults(self) -> None:
        intact = {file: file.read_bytes() for file in (self.keys, self.revoked)}
        for file in intact:
            file.write_text("damaged")
        self.check_lag_series()
        self.check_overload()
        self.check_stalled_group()
        self.assertEqual(self.values('last_over_time(ALERTS{alertname=~"Floe(Upload|Download|Backup).*"}[1h])'), [], "this cluster has no bucket")
        self.await_alerts("FloeTokenKeysStale", "FloeRevocationListStale")
        findings = {row["finding"] for row in json.loads(self.cluster.run("doctor", "-o", "json"))["findings"]}
        self.assertLessEqual({"crl_reload_failed", "jwks_reload_failed"}, findings)
        # Each of the two findings is an alert of its own on each of the three nodes.
        self.await_value('count(ALERTS{alertname="FloeWarning", finding=~"crl_reload_failed|jwks_reload_failed"})', 6)
        self.assertEqual(self.values('ALERTS{alertname="FloeWarning", finding=""}'), [])
        for file, content in intact.items():
            file.write_bytes(content)
        self.await_value('absent(ALERTS{alertname=~".*Stale|FloeProducersThrottled|FloeCommitLatencyHigh"})', 1)

        self.cluster.kill(2)
        with self.cluster.full_disk(3):
            self.await_alerts("FloeNodeDown", "FloeUnderReplicatedPartitions", "FloeStorageUnhealthy", "FloeDiskAlmostFull")
        self.cluster.kill(3)
        # The remaining node counts every partition, although none has a leader to report it.
        self.await_value("floe_partitions_without_leader - on (instance) count by (instance) (floe_partition_leader) >= bool 0", 1)
        self.cluster.kill(1)
        self.await_alerts("FloeMetricsAbsent")
        # A node that restarts without a majority must answer within the scrape timeout of two seconds.
        self.cluster.launch(1)
        self.await_value("sum(up)", 1)
        self.await_alerts("FloeError", "FloePartitionsOffline")
        self.await_value('count(ALERTS{alertname="FloeError", alertstate="firing", finding="without_leader"})', 1)
