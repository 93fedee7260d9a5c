"""The console of a cluster that enforces ACLs must not present a user's partial view as the whole cluster."""

# mypy: disable-error-code="import-not-found"

import os
import tempfile
import unittest
from pathlib import Path

from deploy.page import PASSWORD, secured_cluster, start
from launcher import PORTS_PER_NODE, free_base_port
from launcher.cluster import Cluster
from playwright.sync_api import Browser

from browser.browser import Visitor, chromium


class PermissionsTest(unittest.TestCase):
    """Node 3 is down, so all five partitions depend on each of the other two nodes."""

    cluster: Cluster
    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.cluster = cluster = secured_cluster(directory, (1, 2, 3))
        os.chmod(directory / "password", 0o600)
        cluster.base_port = free_base_port() - PORTS_PER_NODE
        cluster.tests_failover = True
        cls.addClassCleanup(cluster.end)
        start(cluster, (1, 2, 3))
        cluster.run("topic", "create", "orders", "--partitions", 4)
        cluster.run("topic", "create", "payments")
        cluster.run("group", "reset", "billing", "--topic", "orders", "--to", "start")
        for user in ("nobody", "ann"):
            cluster.run("user", "create", user, "--new-password-file", directory / "password")
        for resource in (["--cluster"], ["--topic", "payments"]):
            cluster.run("acl", "add", "--allow", "ann", "--operation", "describe", *resource)
        cluster.stop(3)
        cls.browser = cls.enterClassContext(chromium())

    def read(self, user: str, path: str, *expected: str) -> str:
        """Returns the text of a page once it contains everything that is expected."""
        visitor = Visitor(self.browser, ignore_https_errors=True, http_credentials={"username": user, "password": PASSWORD})
        self.addCleanup(visitor.page.close)
        visitor.page.goto(f"https://{self.cluster.address(1, 'http')}{path}")
        visitor.wait_until(lambda: all(part in visitor.text("body") for part in expected), f"the page contains {expected}")
        return visitor.text("body")

    def test_a_user_without_permissions_is_not_told_that_the_cluster_is_empty_or_safe(self) -> None:
        omitted = "The list omits 5 partitions of topics that you may not describe."
        pages = [
            self.read("nobody", "/", "no topics that you may describe", "no consumer groups that you may describe", "charts require the Describe permission"),
            self.read("nobody", "/nodes/1", "The effect is unknown", omitted),
            self.read("nobody", "/nodes/1?tab=partitions", omitted),
            self.read("nobody", "/nodes/1?tab=settings", "DescribeConfigs"),
        ]
        for page in pages:
            self.assertNotRegex(page, r"stay available|\byet\b|has no replicas|orders|payments|billing")

    def test_a_user_who_may_describe_some_topics_gets_lower_bounds(self) -> None:
        self.read("ann", "/", "at least one partition becomes unavailable.", "at least 1 partition becomes unavailable if it fails")
        self.read("ann", "/nodes/1", "At least 1 of its partitions loses", "The list omits 4 partitions")

    def test_a_superuser_gets_exact_figures(self) -> None:
        pages = [self.read("admin", "/", "If one more node fails, 5 partitions become unavailable."), self.read("admin", "/nodes/1", "5 of its partitions lose")]
        for page in pages:
            self.assertNotRegex(page, r"[Aa]t least \d|describe")

    def test_the_remedy_for_a_failed_node_is_given_once(self) -> None:
        page = self.read("admin", "/", "node 3 is unreachable", "the metadata quorum cannot", "permanently lost")
        self.assertEqual(page.count("start node 3"), 1, page)


class TeamTest(unittest.TestCase):
    def test_a_user_without_describe_on_a_healthy_cluster_is_named_and_sees_no_warning(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        cluster = secured_cluster(directory, (1, 2, 3))
        os.chmod(directory / "password", 0o600)
        cluster.base_port = free_base_port() - PORTS_PER_NODE
        self.addCleanup(cluster.end)
        start(cluster, (1, 2, 3))
        cluster.run("user", "create", "ann", "--new-password-file", directory / "password")

        browser = self.enterContext(chromium())
        visitor = Visitor(browser, ignore_https_errors=True, http_credentials={"username": "ann", "password": PASSWORD})
        for path in ("/", "/topics", "/queues"):
            visitor.page.goto(f"https://{cluster.address(1, 'http')}{path}")
            visitor.page.get_by_text("All nodes are running").wait_for()
            visitor.page.locator("main h1").wait_for()
            self.assertEqual(visitor.text("header .user"), "Signed in as ann")
            self.assertEqual(visitor.page.locator(".warning, .bad, .refusal").count(), 0, visitor.text("body"))
            self.assertNotRegex(visitor.text("body"), "Healthy|tolerates|Backups")


if __name__ == "__main__":
    unittest.main()
