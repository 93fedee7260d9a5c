"""The page of a node, and the charts of traffic."""

import os
import re
import unittest

from browser.browser import Visitor, chromium
from browser.dev import Dev

FLOE = os.environ["FLOE_BIN"]


def axis_minutes(visitor: Visitor) -> set[float]:
    """The lengths of the time axes of the page's charts."""

    def seconds(clock: str) -> int:
        hour, minute, second = map(int, clock.split(":"))
        return hour * 3600 + minute * 60 + second

    axes = [axis.split() for axis in visitor.page.locator(".time-axis").all_inner_texts()]
    return {(seconds(axis[-1]) - seconds(axis[0])) % 86_400 / 60 for axis in axes}


class NodeTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))
        cls.dev.ask("POST", "topics", {"name": "orders", "partitions": 3})
        cls.dev.ask("POST", "topics", {"name": "wide", "partitions": 50})

    def test_a_node_lists_its_partitions(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(f"{self.dev.url}/nodes/2")
            page.get_by_role("link", name="Partitions").click()
            page.get_by_role("button", name="Show more").click()
            visitor.wait_for("document.querySelectorAll('tbody tr').length === 53")
            page.get_by_label("Search partitions").fill("ord")
            roles = page.locator("tbody td:nth-child(2)")
            visitor.wait_until(lambda: sorted(roles.all_inner_texts()) == ["follower", "follower", "leader"], "it leads one of three")
            self.assertRegex(page.locator("tbody tr", has_text="leader").inner_text(), r"^orders \d\s+leader\s+node 2\s")
            self.assertEqual(visitor.complaints, [])

    def test_another_node_shows_its_own_settings_and_marks_the_defaults(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(f"{self.dev.url}/nodes/2")
            page.get_by_role("link", name="Settings").click()
            page.locator(".settings").wait_for()
            self.assertRegex(visitor.text("tbody tr"), r"(?s)^node\.id\s.*\s2\s+command line$")
            page.get_by_label("Search settings").fill("transaction.max.timeout.ms")
            self.assertRegex(visitor.text("tbody"), r"(?s)^transactions\.timeout_max\s.*\s15m\s+default$")
            page.get_by_label("Search settings").fill(f":{self.dev.kafka_ports[1]}")
            self.assertRegex(visitor.text("tbody"), r"^listeners\.kafka\s", "the search covers the values")
            self.assertEqual(visitor.complaints, [])

    def test_a_full_disk_with_free_space_is_explained(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            cluster = self.dev.ask("GET", "cluster")
            cluster["nodes"][0].update(store="full", disk_size_bytes=1000, disk_free_bytes=240)
            visitor.page.route("**/api/v1/cluster", lambda route: route.fulfill(json=cluster))
            visitor.page.goto(self.dev.url)
            self.assertRegex(visitor.text(".node"), r"(?s)disk full.*76 % of disk used, the rest is reserved")

    def test_no_page_promises_availability_during_an_outage(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            cluster, node = self.dev.ask("GET", "cluster"), self.dev.ask("GET", "nodes/1")
            cluster["summary"] = {"state": "bad", "text": "All 53 partitions are unavailable."}
            for one in (cluster["nodes"][0], node["node"]):
                one.update(without_leader=53, stopped_without=0)
            visitor.page.route("**/api/v1/cluster", lambda route: route.fulfill(json=cluster))
            visitor.page.route("**/api/v1/nodes/1", lambda route: route.fulfill(json=node))
            for path in ("", "/nodes/1"):
                visitor.page.goto(self.dev.url + path)
                visitor.page.get_by_text("53 of its partitions are unavailable").wait_for()
                self.assertNotIn("stay available", visitor.text("main"))

    def test_bytes_and_latency_are_charted_over_the_chosen_range(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(self.dev.url)

            def traffic_is_shown() -> bool:
                self.dev.ask("POST", "topics/orders/records", {"value": "x" * 10_000})
                self.dev.ask("GET", "topics/orders/records?limit=1")
                values = "|".join(page.locator(".chart b").all_inner_texts())
                return bool(re.fullmatch(r"([\d.]+ [KM]B/s\|){2}[\d.,]+ ms", values))

            visitor.wait_until(traffic_is_shown, "all three charts have a current value")
            self.assertEqual(axis_minutes(visitor), {5})
            page.get_by_role("button", name="1 h").click()
            self.assertEqual(axis_minutes(visitor), {60})
            page.get_by_role("link", name="orders").click()
            page.get_by_text("Produced records per second").wait_for()
            visitor.wait_until(lambda: axis_minutes(visitor) == {60}, "the range applies to the topic's chart")
            page.get_by_role("button", name="15 min").click()
            self.assertEqual(axis_minutes(visitor), {15})
            self.assertEqual(visitor.complaints, [])

    def test_before_the_first_backup_its_page_says_that_a_restore_would_lose_everything(self) -> None:
        with Dev(FLOE) as dev, chromium() as browser:
            dev.command("topic", "create", "table", "--set", "cleanup.policy=compact")
            dev.command("topic", "create", "plain")
            for topic in ("table", "plain"):
                dev.produce(topic, [{"key": str(key), "value": "v"} for key in range(7)])
            visitor = Visitor(browser)
            visitor.page.goto(f"{dev.url}/backups")
            rows = visitor.page.locator("tbody tr")
            unsaved = re.compile(r"table\s+copied with each backup\s+not yet\s+0\s+7$")
            visitor.wait_until(lambda: any(map(unsaved.match, rows.all_inner_texts())), "the table is listed")
            self.assertRegex(rows.filter(has_text="plain").inner_text(), r"settings only\s.*\s0\s+7$")
            self.assertEqual(visitor.complaints, [])


if __name__ == "__main__":
    unittest.main()
