"""The alert rules and the dashboard's queries, checked with promtool and against a Prometheus that scrapes a real cluster.

The user and the scrape job are those of docs/deploy/monitoring.md."""

import json
import math
import re
import shutil
import unittest
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from drills.cluster import until

from .page import Page, secured_cluster, start
from .tools import PACKAGING, ROOT, DeployTest, run

ALERTS = PACKAGING / "monitoring" / "alerts.yaml"
RULE_TESTS = Path(__file__).with_name("alerts.test.yaml")
PROMETHEUS = "127.0.0.1:9090"
# With five nodes, a group's coordinator lacks a replica of some partitions.
NODES = (1, 2, 3, 4, 5)
PARTITIONS, READ, UNREAD = 10, 3, 7
# The queries of these panels may be zero in a healthy cluster without running consumers. All others must be positive.
MAY_BE_ZERO = {"Errors", "Warnings", "Offline partitions", "Under-replicated", "Partitions with problems", "Produce requests waiting for memory", "Members", "Client connections"}


def dashboard_queries() -> list[tuple[str, str]]:
    """Returns each query with the title of its panel, after replacing Grafana's variables."""
    panels = json.loads((PACKAGING / "monitoring" / "dashboard.json").read_text())["panels"]
    queries = [(panel["title"], target["expr"]) for panel in panels for target in panel.get("targets", [])]
    return [(title, query.replace("$job", "floe").replace("$__rate_interval", "5m")) for title, query in queries]


class Rules(unittest.TestCase):
    def test_promtool_accepts_the_rules_and_their_unit_tests_pass(self) -> None:
        self.assertIn("SUCCESS", run("promtool", "check", "rules", ALERTS))
        self.assertIn("SUCCESS", run("promtool", "test", "rules", RULE_TESTS))

    def test_every_alert_is_tested_and_documented(self) -> None:
        alerts = set(re.findall(r"alert: (\w+)", ALERTS.read_text()))
        self.assertEqual(alerts, set(re.findall(r'alertname="(\w+)"', RULE_TESTS.read_text())))
        self.assertEqual(alerts, set(re.findall(r"`(Floe\w+)`", (ROOT / "docs/deploy/monitoring.md").read_text())))


class Prometheus(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.cluster = secured_cluster(self.directory, NODES, "limits.memory=512 MiB")
        self.addCleanup(self.cluster.end)
        start(self.cluster, NODES)
        targets = json.dumps([self.cluster.address(node, "http") for node in NODES])
        page = Page("monitoring.md", self.cluster, {'["db1:9392", "db2:9392", "db3:9392"]': targets, "scrape_interval: 15s": "scrape_interval: 2s"}, {})
        [password] = re.findall(r"(?m)^password +(\S+)$", page.run("floe user create"))
        (self.directory / "floe-password").write_text(password)
        page.run("floe acl add")
        shutil.copy(ALERTS, self.directory)
        file = self.directory / "prometheus.yml"
        file.write_text("\n".join(["global: {evaluation_interval: 2s}", *page.blocks("yaml")]))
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
            return self.values("sum(up)") == [len(NODES)]
        except OSError:
            return False

    def write_to_each_partition(self, count: int) -> None:
        lines = [json.dumps({"partition": partition, "value": "espresso"}) + "\n" for partition in range(PARTITIONS)] * count
        run(*self.cluster.command("produce", "orders", "--input", "json"), text="".join(lines))

    def await_panel(self, title: str, expected: float) -> None:
        [query] = [query for panel, query in dashboard_queries() if panel == title]
        until(lambda: self.values(query) == [expected], f"the panel '{title}' shows {expected}", pause_s=0.5)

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

        self.write_to_each_partition(1)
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
                self.assertTrue(self.values(selector), f"{rule['name']} reads {selector}, which has no series")

        self.cluster.kill(5)
        self.await_panel("Nodes up", 4)
        self.await_panel("Consumer lag", PARTITIONS * (UNREAD + 1))
        expected = {"FloeNodeDown", "FloeUnderReplicatedPartitions", "FloeWarning"}
        until(lambda: expected <= {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"]}, f"{expected} are pending")
