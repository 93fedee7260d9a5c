"""The overview, and the header and search of every page."""

import os
import re
import unittest

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, Dev

FLOE = os.environ["FLOE_BIN"]
RACKS = ("eu-1a", "eu-1b", "eu-1c")


class OverviewTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = dev = cls.enterClassContext(Dev(FLOE))
        dev.command("topic", "create", "emails", "-p", "1")
        dev.command("queue", "create", "mailer", "--topic", "emails")
        dev.command("queue", "create", "reminders", "--topic", "emails", "--delay", "12h")
        dev.produce("emails", [{"value": "job"}] * 62)

    def test_it_leads_with_what_needs_attention_and_a_delayed_queue_does_not(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(self.dev.url)
            page.locator(".attention").get_by_text("mailer has a lag of 62 and no consumer").wait_for()
            visitor.wait_until(lambda: re.search(r"reminders\s+0\s+62\s+delayed by 12 h", visitor.text(".first-queues")), "the delay is shown")
            page.locator(".traffic").wait_for()
            self.assertEqual(page.locator("main h2").all_inner_texts()[:2], ["Needs attention", "Traffic"])
            # The queue's dead-letter topic is named, because no backup covers it.
            self.assertNotRegex(visitor.text(".attention"), r"(?<!dlq\.)reminders")

            page.get_by_role("link", name="reminders", exact=True).click()
            visitor.wait_until(lambda: re.search(r"12 h after it was produced.*the oldest job is due at", visitor.text(".delay")), "the due time is shown")
            self.assertEqual(visitor.complaints, [])

    def test_the_header_names_the_cluster_finds_queues_and_leads_to_backups_and_mirrors(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(self.dev.url)
            self.assertEqual(visitor.text("header .cluster-name"), self.dev.ask("GET", "cluster")["status"]["name"])
            self.assertEqual(visitor.text("header .user"), "Not signed in")

            for title in ("Backups", "Mirrors"):
                page.locator("header nav").get_by_role("link", name=title).click()
                page.get_by_role("heading", name=title).wait_for()
                self.assertEqual(visitor.text("header [aria-current]"), title)

            page.get_by_label("Find a topic, group or queue").fill("mailer")
            page.get_by_role("link", name="dlq.mailer topic").wait_for()
            page.get_by_role("link", name="mailer queue").click()
            page.get_by_role("heading", name="mailer").wait_for()
            self.assertEqual(visitor.complaints, [])

    def test_thirty_nodes_are_grouped_by_rack_and_fit_one_screen(self) -> None:
        cluster = self.dev.ask("GET", "cluster")
        cluster["nodes"] = [{**cluster["nodes"][0], "id": node, "rack": RACKS[-node % 3], "alive": node != 6} for node in range(1, 31)]
        cluster["diagnosis"]["racks"] = [{"rack": rack, "alive": True, "may_fail": True, "what": f"rack '{rack}' may fail"} for rack in RACKS]
        cluster["status"]["name"] = cluster["user"] = HOSTILE * 3

        with chromium() as browser:
            for width in (360, 1280):
                visitor = Visitor(browser, width)
                page = visitor.page
                page.route("**/api/v1/cluster", lambda route: route.fulfill(json=cluster))
                page.goto(self.dev.url)
                first = page.locator(".rack").first
                self.assertRegex(first.inner_text(), r"(?s)^Rack eu-1a\s+9 of 10 running\s.*'eu-1a' may fail.*Node 6\s+■ unreachable")
                self.assertEqual(first.locator("a").all_inner_texts(), [f"Node {node}" for node in range(3, 31, 3)])
                self.assertEqual(page.locator(".rack h3").all_inner_texts(), [f"Rack {rack}" for rack in RACKS])
                self.assertEqual(visitor.text(".user b"), HOSTILE * 3)
                self.assertLessEqual(visitor.overflow(), 0)

            self.assertLess(page.evaluate("document.querySelector('.racks').offsetHeight"), page.evaluate("innerHeight"))
