"""The console's tab with the latest value of each key."""

import os
import unittest
from urllib.parse import quote

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, Dev

FLOE = os.environ["FLOE_BIN"]
# More than one page of keys.
COURIERS = 60
ROWS = "[...document.querySelectorAll('.records summary')]"


def values(visitor: Visitor) -> dict[str, str]:
    """The keys and values that the page lists."""
    pair = "[row.querySelector('.key').textContent, row.querySelector('code').textContent]"
    return dict(visitor.page.evaluate(f"{ROWS}.map((row) => {pair})"))


class LatestValuesTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))
        for topic in ("couriers", "live", "markup"):
            cls.dev.command("topic", "create", topic, "--partitions", "3", "--set", "key.index.enable=true")
        cls.dev.command("topic", "create", "plain")
        cls.dev.produce("couriers", [{"key": f"courier-{n}", "value": f"{age} {n}"} for age in ("old", "new") for n in range(COURIERS)])

    def setUp(self) -> None:
        self.visitor = Visitor(self.enterContext(chromium()))
        self.page = self.visitor.page

    def open(self, topic: str, query: str = "") -> None:
        self.page.goto(f"{self.dev.url}/topics/{topic}?tab=latest{query}")

    def find(self, key: str = "", prefix: str = "") -> None:
        self.page.get_by_label("Key", exact=True).fill(key)
        self.page.get_by_label("Key prefix").fill(prefix)
        self.page.get_by_role("button", name="Find").click()

    def await_values(self, expected: dict[str, str]) -> None:
        self.visitor.wait_until(lambda: values(self.visitor) == expected, f"the page lists {expected}")

    def test_keys_are_listed_in_pages_and_found_by_name_and_by_prefix(self) -> None:
        self.page.goto(f"{self.dev.url}/topics/couriers")
        self.page.get_by_role("link", name="Latest values").click()
        next_keys = self.page.get_by_role("link", name="Next keys")
        next_keys.wait_for()
        everything = {f"courier-{n}": f"new {n}" for n in range(COURIERS)}
        first = values(self.visitor)
        self.assertEqual(len(first), 50)
        self.assertLess(first.items(), everything.items())
        next_keys.click()
        self.await_values({key: value for key, value in everything.items() if key not in first})
        self.assertEqual(next_keys.count(), 0)

        self.find(prefix="courier-4")
        self.await_values({f"courier-{n}": f"new {n}" for n in (4, *range(40, 50))})
        self.find(key="courier-4")
        self.await_values({"courier-4": "new 4"})
        self.find(prefix="nobody")
        self.page.get_by_text("No matching key has a value.").wait_for()
        self.assertEqual(self.visitor.complaints, [])

    def test_listed_keys_follow_updates_and_deletions(self) -> None:
        self.dev.produce("live", [{"key": key, "value": "first"} for key in ("a", "b", "")] + [{"key_hex": "ff00", "value": "first"}])
        self.open("live")
        self.await_values(dict.fromkeys(("a", "b", "", "hex ff 00"), "first"))
        updates: list[dict[str, str | None]] = [{"key": "a", "value": "second"}, {"key": "", "value": "second"}]
        self.dev.produce("live", [*updates, {"key_hex": "ff00", "value": None}, {"key": "b", "value": None}])
        self.await_values({"a": "second", "": "second"})
        self.dev.produce("live", [{"key": "b", "value": "back"}, {"key": "c", "value": "new"}])
        self.await_values({"a": "second", "": "second", "b": "back"})
        # A new key appears when the same search is repeated.
        self.find()
        self.await_values({"a": "second", "": "second", "b": "back", "c": "new"})

        self.find(key="later")
        self.page.get_by_text("This key has no value.").wait_for()
        self.dev.produce("live", [{"key": "later", "value": "here"}])
        self.await_values({"later": "here"})
        self.assertEqual(self.visitor.complaints, [])

    def test_keys_and_values_stay_text(self) -> None:
        self.page.on("dialog", lambda _: self.visitor.complaints.append("a script ran"))
        self.dev.produce("markup", [{"key": HOSTILE, "value": HOSTILE}])
        for query in (f"&prefix={quote(HOSTILE)}", f"&key={quote(HOSTILE)}"):
            self.open("markup", query)
            self.await_values({HOSTILE: HOSTILE})
            self.assertEqual(self.page.locator("main img").count(), 0)
        self.page.locator(".records summary").click()
        self.dev.produce("markup", [{"key": HOSTILE, "value": f"<b>{HOSTILE}</b>"}])
        self.await_values({HOSTILE: f"<b>{HOSTILE}</b>"})
        self.assertEqual(self.visitor.text(".records pre"), f"<b>{HOSTILE}</b>", "the record stays open")
        self.assertEqual(self.page.locator("main img, .records b").count(), 0)
        self.assertEqual(self.visitor.complaints, [])

    def test_a_topic_without_an_index_offers_to_enable_it(self) -> None:
        self.dev.produce("plain", [{"key": "a", "value": "earlier"}])
        for query in ("&key=a", ""):
            self.open("plain", query)
            self.assertIn("key.index.enable=true", self.visitor.text(".no-index"))
            self.assertEqual(self.page.locator(".refusal").count(), 0)
        self.page.get_by_role("button", name="Enable the key index").click()
        self.page.get_by_role("button", name="Enable", exact=True).click()
        self.await_values({"a": "earlier"})

    def test_a_refused_stream_is_reported(self) -> None:
        self.page.route("**/latest?decode=1&key_hex=*", lambda route: route.fulfill(status=503))
        self.open("couriers")
        self.assertIn("Live updates have stopped", self.visitor.text(".refusal"))
        self.assertEqual(len(values(self.visitor)), 50)

    def test_the_tab_fits_a_phone(self) -> None:
        self.page.set_viewport_size({"width": 360, "height": 740})
        self.open("couriers")
        self.page.get_by_role("link", name="Next keys").wait_for()
        self.assertLessEqual(self.visitor.overflow(), 0, "no sideways scrolling")


if __name__ == "__main__":
    unittest.main()
