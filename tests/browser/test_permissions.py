"""The console of a cluster that enforces ACLs must not present a user's partial view as the whole cluster."""

# mypy: disable-error-code="import-not-found"

import os
import re
import subprocess
import tempfile
import time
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

    def test_a_suggested_command_works_with_the_selected_profile(self) -> None:
        page = self.read("admin", "/", "floe cluster nodes")
        suggested = re.findall(r"floe (cluster nodes.*)", page)[0].split()
        profile = ["profile", "create", "prod", "--server", self.cluster.address(1, "client"), *self.cluster.client_options]
        environment = {"XDG_CONFIG_HOME": self.enterContext(tempfile.TemporaryDirectory())}
        for command in (profile, ["profile", "use", "prod"], suggested):
            done = subprocess.run([os.environ["FLOE_BIN"], *command], env=environment, capture_output=True, text=True, timeout=60)
            self.assertEqual(done.returncode, 0, done.stderr)


class TeamQueuesTest(unittest.TestCase):
    """The user `team` may do everything with the names that begin with `team.`, and nothing else."""

    def setUp(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.cluster = cluster = secured_cluster(directory, (1, 2, 3), "http.changes=true")
        os.chmod(directory / "password", 0o600)
        cluster.base_port = free_base_port() - PORTS_PER_NODE
        cluster.tests_failover = True
        self.addCleanup(cluster.end)
        start(cluster, (1, 2, 3))
        cluster.run("user", "create", "team", "--new-password-file", directory / "password")
        cluster.run("acl", "add", "--allow", "team", "--operation", "all", "--topic-prefix", "team.", "--group-prefix", "team.")
        cluster.run("topic", "create", "team.jobs")

        self.visitor = Visitor(self.enterContext(chromium()), ignore_https_errors=True, http_credentials={"username": "team", "password": PASSWORD})
        self.page = self.visitor.page
        self.dialog = self.page.locator("dialog")
        self.url = f"https://{cluster.address(1, 'http')}"

    def press(self, button: str, expected: str) -> None:
        self.dialog.get_by_role("button", name=button, exact=True).click()
        self.visitor.wait_until(lambda: re.search(expected, self.visitor.text("dialog")), f"the dialog says: {expected}")

    def test_a_denied_dead_letter_topic_points_to_its_field_and_to_a_name_that_works(self) -> None:
        command = self.cluster.command("queue", "create", "team.q", "--topic", "team.jobs")
        command[command.index("admin")] = "team"
        refused = subprocess.run(command, capture_output=True, text=True, timeout=60)
        self.assertIn("such as 'team.q.dlq', with:  --config errors.deadletterqueue.topic.name=TOPIC", refused.stderr)

        self.page.goto(f"{self.url}/queues")
        self.page.get_by_role("button", name="New queue").click()
        self.dialog.get_by_label("Name", exact=True).fill("team.q")
        self.dialog.get_by_label("Topics").fill("team.jobs")
        self.press("Preview", "access denied.*such as 'team.q.dlq', in the field “Dead-letter topic”")

        self.dialog.get_by_label("Dead-letter topic").fill("team.q.dlq")
        self.press("Preview", "dead letters go to team.q.dlq")
        self.dialog.get_by_role("button", name="Create").click()
        self.page.get_by_role("heading", name="team.q").wait_for()

    def test_an_outage_needs_attention_and_stops_a_purge_soon(self) -> None:
        for topic, queue in (("team.one", "team.stuck"), ("secret", "secret.q")):
            self.cluster.run("topic", "create", topic, "--partitions", 3, "--replication-factor", 1)
            self.cluster.run("queue", "create", queue, "--topic", topic)
        self.cluster.run("queue", "create", "team.fine", "--topic", "team.jobs")
        self.page.goto(f"{self.url}/queue?name=team.stuck")
        self.page.get_by_role("button", name="Purge").click()
        self.press("Preview", "discards 0 jobs")

        self.cluster.kill(3)
        self.page.locator(".sentence").get_by_text("One partition is unavailable").wait_for()
        begun = time.monotonic()
        self.press("Discard the jobs", r"team\.one-\d has no leader; nothing was changed")
        self.assertLess(time.monotonic() - begun, 20)

        self.page.goto(self.url)
        self.page.locator(".attention").get_by_text("team.stuck has an unavailable partition").wait_for()
        self.assertRegex(self.visitor.text(".attention"), r"team\.one-\d has no leader")
        self.assertRegex(self.visitor.text(".first-queues tbody"), r"^team\.stuck\s+0\s+unavailable")
        self.assertRegex(self.visitor.text("#incomplete"), r"partition team\.one-\d: no leader")
        self.assertNotIn("secret", self.visitor.text("body"))

        self.page.goto(f"{self.url}/topics/team.one?tab=settings")
        self.page.get_by_role("button", name="Delete old records").click()
        self.press("Preview", r"team\.one-\d has no leader; nothing was changed")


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
