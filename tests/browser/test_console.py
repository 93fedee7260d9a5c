"""The web console, as somebody sees and uses it."""

import os
import tempfile
import unittest
from urllib.parse import quote

from browser.browser import Scheme, Visitor, chromium
from browser.dev import HOSTILE, LONG_NUMBER, Dev
from browser.proxy import PREFIX, proxy
from browser.transaction import open_transaction

FLOE = os.environ["FLOE_BIN"]
PAGES = [
    "/",
    "/nodes/1",
    "/nodes/2?tab=partitions",
    "/nodes/2?tab=settings",
    "/topics",
    "/topics/courier.location",
    "/topics/courier.location?tab=partitions",
    "/topics/orders?tab=groups",
    "/topics/orders?tab=settings",
    "/groups",
    "/queues",
    "/queue?name=mailer",
    "/schemas",
    "/transactions",
    "/group?name=analytics",
    "/backups",
    "/mirrors",
    "/topic-defaults",
    "/users",
    "/acls",
    "/quotas",
]


class ConsoleTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))
        cls.dev.fill()
        cls.dev.await_groups(4)
        cls.dev.command("topic", "create", "emails")
        cls.dev.command("queue", "create", "mailer", "--topic", "emails", "--delay", "15m")

    def test_a_record_is_found_and_sent_again_and_a_group_is_set_back(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(self.dev.url)
            visitor.wait_for("document.body.innerText.includes('Healthy. The cluster tolerates the loss of any one node.')")
            # Who is behind? It stands on the first page.
            self.assertIn("analytics", page.inner_text("main"))
            page.get_by_role("link", name="courier.location").click()
            page.get_by_placeholder("exact key").fill("courier-42")
            page.get_by_role("button", name="Find").click()
            visitor.wait_for("document.querySelectorAll('.records li').length === 2")
            page.locator(".records summary").first.click()
            self.assertIn(str(LONG_NUMBER + 1), page.inner_text(".records pre"), "digit by digit")
            page.get_by_role("button", name="Send again").click()
            page.locator("dialog").get_by_role("button", name="Send again").click()
            page.get_by_text("The copy is in partition").wait_for()
            page.keyboard.press("Escape")
            page.goto(f"{self.dev.url}/topics/courier.location?key=courier-42")
            visitor.wait_for("document.querySelectorAll('.records li').length === 3")

            page.goto(f"{self.dev.url}/group?name=analytics")
            page.get_by_role("button", name="Reset offsets").click()
            page.locator("dialog select").select_option("end")
            page.get_by_role("button", name="Preview").click()
            self.assertIn("1 will be skipped", visitor.text(".preview"))
            self.assertEqual(self.dev.ask("GET", "group?name=analytics")["group"]["lag"], 1, "a preview")
            page.get_by_role("button", name="Reset", exact=True).click()
            page.locator("dialog").wait_for(state="detached")
            self.assertEqual(self.dev.ask("GET", "group?name=analytics")["group"]["lag"], 0)
            self.assertEqual(visitor.complaints, [])

    def test_live_records_give_their_connection_back_when_nobody_looks(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            visitor.page.goto(f"{self.dev.url}/topics/orders")
            visitor.page.get_by_role("button", name="Watch live").click()
            visitor.page.wait_for_timeout(1000)
            self.dev.ask("POST", "topics/orders/records", {"value": "ristretto"})
            visitor.page.get_by_text("ristretto").first.wait_for()
            # Eight tabs with live records, and a ninth still gets its answers.
            tabs = [visitor]
            for _ in range(8):
                tab = Visitor(browser)
                tab.page.goto(f"{self.dev.url}/topics/orders")
                tab.page.get_by_role("button", name="Watch live").click()
                tabs.append(tab)
            self.assertEqual([tab.complaints for tab in tabs], [[]] * 9)

    def test_names_keys_and_values_stay_text(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            visitor.page.on("dialog", lambda _: visitor.complaints.append("a script ran"))
            for path in ["/groups", f"/group?name={quote(HOSTILE)}", f"/topics/orders?key={quote(HOSTILE)}"]:
                visitor.page.goto(self.dev.url + path)
                visitor.page.get_by_text(HOSTILE).first.wait_for()
            visitor.page.locator(".records summary").first.click()
            visitor.page.locator(".records pre").wait_for()
            self.assertEqual(visitor.page.locator("main img").count(), 0)
            for name in ["..", "a/b"]:
                visitor.page.goto(f"{self.dev.url}/groups")
                visitor.page.get_by_role("link", name=name, exact=True).click()
                visitor.page.get_by_role("heading", name=name).wait_for()
            self.assertEqual(visitor.complaints, [])

    def test_the_console_works_under_the_path_prefix_of_a_proxy(self) -> None:
        with proxy(self.dev.url) as url, chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            for path in PAGES:
                page.goto(url + path)
                visitor.wait_for("document.querySelector('main h1, main h2')")
                self.assertNotIn("not found", visitor.text("main"), path)
                links = page.evaluate("[...document.links].map((link) => link.pathname)")
                self.assertEqual([link for link in links if not link.startswith(f"{PREFIX}/")], [], path)
            page.get_by_role("link", name="Topics", exact=True).click()
            page.get_by_role("button", name="New topic").click()
            page.locator("dialog input[name=name]").fill("proxied")
            page.get_by_role("button", name="Create").click()
            page.wait_for_url(f"{url}/topics/proxied")
            with page.expect_response(lambda response: response.request.resource_type == "eventsource"):
                page.get_by_role("button", name="Watch live").click()

            def sent_record_arrives() -> bool:
                self.dev.ask("POST", "topics/proxied/records", {"value": "lungo"})
                return "lungo" in visitor.text("main")

            visitor.wait_until(sent_record_arrives, "a live record arrives through the proxy")
            self.assertEqual(visitor.complaints, [])

    def test_a_topic_shows_its_size_all_settings_and_a_chart_with_axes(self) -> None:
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(f"{self.dev.url}/topics?sort=size")
            visitor.wait_for("document.querySelector('tbody tr')?.innerText.includes(' KB')")
            self.assertEqual(visitor.text("tbody a"), "courier.location")
            page.goto(f"{self.dev.url}/topics/orders?tab=settings")
            self.assertRegex(page.locator("tr", has_text="cleanup.policy").first.inner_text(), r"delete\s+default")
            page.locator(".plot").wait_for()
            self.assertEqual(page.locator(".value-axis span").all_inner_texts()[-1], "0")
            self.assertRegex(visitor.text(".time-axis"), r"^(\d\d:\d\d:\d\d\s*){3}$")
            self.assertEqual(visitor.complaints, [])

    def test_acls_and_quotas_are_listed(self) -> None:
        with tempfile.TemporaryDirectory() as data, Dev(FLOE, "--dir", data) as dev, chromium() as browser:
            for change in (
                "user create admin --superuser",
                "user create billing",
                "acl add --allow billing --producer --topic-prefix invoices.",
                "quota set --for-user billing producer_byte_rate=2000000",
            ):
                dev.command(*change.split(), "--local", f"{data}/node-1")
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(dev.url)
            page.get_by_role("link", name="Security").click()
            page.get_by_role("link", name="billing").click()
            page.get_by_text("topic prefix invoices.").first.wait_for()
            self.assertIn("enforce", visitor.text("main .warning"))
            page.get_by_role("link", name="Quotas").click()
            page.get_by_text("2.0 MB/s").wait_for()
            self.assertEqual(visitor.complaints, [])

    def test_an_open_transaction_is_listed_until_it_ends(self) -> None:
        open_transaction(self.dev.kafka_ports, HOSTILE, "orders")
        with chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(self.dev.url)
            page.get_by_role("link", name="Transactions").click()
            row = page.locator("tbody tr", has_text=HOSTILE)
            self.assertRegex(row.inner_text(), r"\sopen\s.*\s10 min\s.*\sorders 0$")
            self.assertEqual(page.locator("main img").count(), 0)
            self.dev.command("transaction", "abort", HOSTILE)
            page.get_by_text("No transaction is open.").wait_for()
            self.assertEqual(visitor.complaints, [])

    def test_a_refresh_keeps_what_was_typed(self) -> None:
        self.dev.command("topic", "alter", "orders", "--set", "key.index.enable=true")
        with chromium() as browser:
            page = Visitor(browser).page
            forms = [("/topics/orders", "key"), ("/topics/orders?tab=latest", "prefix"), ("/topics", "partitions")]
            for path, name in forms:
                with self.subTest(path=path):
                    page.goto(self.dev.url + path)
                    if path == "/topics":
                        page.get_by_role("button", name="New topic").click()
                    field = page.locator(f"input[name={name}]")
                    field.fill("12")
                    # The page is redrawn between two refreshes.
                    for _ in range(2):
                        page.wait_for_event("response", lambda response: response.url.endswith("/api/v1/cluster"))
                    self.assertEqual(field.input_value(), "12")

    def test_every_page_fits_every_screen_and_needs_no_mouse(self) -> None:
        screens: list[tuple[int, Scheme]] = [(360, "light"), (1280, "dark")]
        with chromium() as browser:
            for width, scheme in screens:
                visitor = Visitor(browser, width, 740, scheme)
                for path in PAGES:
                    with self.subTest(path=path, width=width, scheme=scheme):
                        visitor.page.goto(self.dev.url + path)
                        visitor.wait_for("document.querySelector('main h1, main h2')")
                        visitor.page.wait_for_timeout(300)
                        self.assertLessEqual(visitor.overflow(), 0, "no sideways scrolling")
                        self.assertTrue({"Cluster", "Topics", "Groups"} <= set(visitor.tab_stops()))
                        self.assertEqual(visitor.complaints, [])


if __name__ == "__main__":
    unittest.main()
