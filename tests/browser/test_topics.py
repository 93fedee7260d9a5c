"""The console's dialog for a new topic, a topic's first chart, and the hosts of a group's members."""

import json
import os
import socket
import struct
import time
import unittest

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, LIMIT_S, Dev


def join_group(port: int, group: str) -> bool:
    """Sends Kafka's JoinGroup in version 2, and returns whether the member was accepted."""

    def string(text: str) -> bytes:
        return struct.pack(">h", len(text)) + text.encode()

    header = struct.pack(">hhi", 11, 2, 1) + string("browser")
    protocols = struct.pack(">i", 1) + string("range") + struct.pack(">i", 0)
    request = header + string(group) + struct.pack(">ii", 120_000, 120_000) + string("") + string("consumer") + protocols
    with socket.create_connection(("127.0.0.1", port), LIMIT_S) as connection, connection.makefile("rb") as reader:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return reader.read(14)[12:] == b"\0\0"


class TopicsTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(os.environ["FLOE_BIN"], "--nodes", "1"))

    def setUp(self) -> None:
        self.visitor = Visitor(self.enterContext(chromium()))
        self.page = self.visitor.page

    def test_a_new_topic_gets_exactly_the_chosen_settings(self) -> None:
        self.page.goto(f"{self.dev.url}/topics")
        self.page.get_by_role("button", name="New topic").click()
        dialog = self.page.locator("dialog")
        dialog.locator("[name=name]").fill("prices")
        dialog.get_by_label("Cleanup policy").select_option("compact,delete")
        dialog.get_by_label("Retention time").fill("7")
        self.assertEqual(dialog.locator("input:invalid").count(), 1, "a number without a unit would be milliseconds")
        dialog.get_by_label("Retention time").fill("2d")
        dialog.get_by_label("Index keys").check()
        for others, refusal in ((f"segment.ms={HOSTILE}", "segment.ms"), ("retention.ms=1h", "given twice")):
            dialog.get_by_label("Other settings").fill(others)
            dialog.get_by_role("button", name="Create").click()
            dialog.locator(".refusal", has_text=refusal).wait_for()
            self.assertEqual(dialog.locator("img").count(), 0)
        dialog.get_by_label("Other settings").fill("max.message.bytes = 2MiB\n")
        dialog.get_by_role("button", name="Create").click()
        self.page.wait_for_url("**/topics/prices")
        expected = {"cleanup.policy": "compact,delete", "retention.ms": "172800000", "key.index.enable": "true", "max.message.bytes": "2097152"}
        self.assertEqual(self.dev.ask("GET", "topics/prices")["topic"]["configs"], expected)

    def test_a_default_is_changed_after_a_preview_of_its_topics(self) -> None:
        self.dev.ask("POST", "topics", {"name": "inherits"})
        self.page.goto(f"{self.dev.url}/topic-defaults")
        self.page.get_by_role("button", name="Change a default").click()
        dialog = self.page.locator("dialog")
        dialog.locator("[name=key]").fill("retention.ms")
        dialog.locator("[name=value]").fill("3d")
        dialog.get_by_role("button", name="Preview").click()
        dialog.locator(".preview", has_text="inherits loses nothing yet").wait_for()
        self.assertEqual(self.dev.ask("GET", "topics/inherits")["topic"]["configs"], {})
        self.addCleanup(self.dev.ask, "PATCH", "topic-defaults", {"configs": {"retention.ms": None}})
        dialog.get_by_role("button", name="Change").click()
        self.page.locator("tr", has_text="259200000").get_by_text("cluster", exact=True).wait_for()

    def test_a_setting_is_changed_after_a_preview_of_the_records_that_it_removes(self) -> None:
        self.dev.command("produce", "kept", stdin="old")
        self.page.goto(f"{self.dev.url}/topics/kept?tab=settings")
        self.page.get_by_role("button", name="Change a setting").click()
        dialog = self.page.locator("dialog")
        dialog.locator("[name=key]").fill("retention.ms")
        dialog.locator("[name=value]").fill("7")

        dialog.get_by_role("button", name="Preview").click()
        self.assertRegex(self.visitor.text(".preview"), r"^The topic loses (?!no).*7")
        self.assertEqual(self.dev.ask("GET", "topics/kept")["topic"]["configs"], {})

        dialog.get_by_role("button", name="Change").click()
        dialog.wait_for(state="detached")
        self.assertEqual(self.dev.ask("GET", "topics/kept")["topic"]["configs"], {"retention.ms": "7"})

    def test_a_page_whose_script_does_not_arrive_says_so(self) -> None:
        self.page.route("**/schemas.js", lambda route: route.abort())
        self.page.goto(f"{self.dev.url}/topics")
        self.page.get_by_role("link", name="Schemas").click()
        self.assertIn("could not be loaded", self.visitor.text(".refusal"))

        self.page.unroute("**/schemas.js")
        self.page.reload()
        self.page.get_by_role("heading", name="Schemas").wait_for()

    def test_the_first_chart_shows_the_records_from_before_the_visit(self) -> None:
        line = json.dumps({"value": "v", "timestamp_ms": int(time.time() - 120) * 1000})
        self.dev.command("produce", "earlier", "--input", "json", stdin=f"{line}\n" * 90)
        self.page.goto(f"{self.dev.url}/topics/earlier?tab=partitions")
        self.assertIn("estimated", self.visitor.text("figcaption"))
        self.assertEqual(self.page.locator(".chart polyline").count(), 1)
        rates = [rate for _, rate in self.dev.ask("GET", "topics/earlier")["estimated_history"]]
        self.assertEqual([rate for rate in rates if rate], [90 / 30])
        self.assertEqual(self.visitor.complaints, [])

    def test_a_member_is_listed_with_its_host(self) -> None:
        self.visitor.wait_until(lambda: join_group(self.dev.kafka_ports[0], "kitchen"), "the member has joined")
        self.page.goto(f"{self.dev.url}/group?name=kitchen")
        self.page.get_by_role("cell", name="127.0.0.1", exact=True).wait_for()
        self.assertEqual(self.visitor.complaints, [])


if __name__ == "__main__":
    unittest.main()
