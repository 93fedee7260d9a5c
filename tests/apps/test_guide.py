"""Follows docs/live-tracking.md with its commands as they are printed. Only addresses, node settings and the downloads differ."""

# mypy: disable-error-code="import-not-found"

import atexit
import os
import re
import sqlite3
import tempfile
import unittest
from pathlib import Path

import psycopg
from browser.browser import Visitor, chromium
from deploy.tools import run
from launcher import ROOT, address, default_settings, floe_binary
from launcher.cluster import until
from playwright.sync_api import Browser

from .delivery import APPS_PORT, NOTIFICATIONS, PORTS, POSTGRES_URL, ROUTE, Example, Phones, Terminal, install_duckdb_extensions, postgres, postgres_rows, sqlite_rows
from .guide import blocks
from .servers import BASE_PORT, CACHE, ORIGIN, PAGE_PORT, is_served, keep_logs

DEV_SETTINGS = " ".join(f"--set {setting}" for setting in default_settings(floe_binary()))
REPLACEMENTS = {
    "\nfloe dev ": f"\nfloe dev --base-port {BASE_PORT} {DEV_SETTINGS} ",
    "python3 -m venv target/venv": f"mkdir target; ln -s {CACHE / 'python'} target/venv",
    "postgresql://localhost/delivery": POSTGRES_URL,
    "9792": str(APPS_PORT),
    "8000": str(PAGE_PORT),
}
ALL_POSITIONS = "SELECT delivery, sender, sequence, courier, lat, lon, speed_kmh FROM positions"


def location(point: dict[str, float]) -> dict[str, float]:
    return {"latitude": point["lat"], "longitude": point["lon"]}


class Guide(unittest.TestCase):
    def setUp(self) -> None:
        # After Ctrl-C, unittest skips the cleanups, and the servers' own sessions do not get the signal.
        atexit.register(self.doCleanups)

        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-guide-")))
        self.addCleanup(keep_logs, self.directory, "Guide")
        (self.directory / "floe").symlink_to(floe_binary())
        (self.directory / "docs").symlink_to(ROOT / "docs")
        self.commands = [block.text for block in blocks(REPLACEMENTS) if block.language == "sh"]

        environment = dict.fromkeys(["HOME", "TMPDIR"], str(self.directory)) | PORTS
        environment |= {"PATH": f"{self.directory}:{os.environ['PATH']}", "PIP_NO_INDEX": "1"}
        environment |= {"FLOE_SERVER": address(BASE_PORT, 1, "client"), "BOOTSTRAP_SERVERS": address(BASE_PORT, 1, "kafka")}
        self.shell = ["env", "-C", str(self.directory), "-u", "DATABASE_URL", *(f"{name}={value}" for name, value in environment.items()), "bash", "-eo", "pipefail", "-c"]

    def next_command(self, part: str) -> list[str]:
        self.assertIn(part, self.commands[0])
        return [*self.shell, self.commands.pop(0)]

    def start_example(self, part: str, log: str) -> Example:
        example = Example(self.next_command(part), self.directory / log)
        self.addCleanup(example.interrupt)
        example.wait_until_ready()
        return example

    def test_the_whole_story(self) -> None:
        cluster = Terminal(self.next_command("floe dev"), self.directory / "dev.log")
        self.addCleanup(cluster.interrupt)
        until(lambda: is_served(f"http://{address(BASE_PORT, 1, 'http')}/readyz"), "the cluster is ready")
        self.enterContext(postgres(self.directory / "postgres.log"))

        example = self.start_example("pip install", "sqlite.log")
        self.assertFalse(is_served(f"{ORIGIN}/signing.pem"))

        browser = self.enterContext(chromium())
        taken = self.deliver_with_real_locations(browser, example)
        self.post_with_curl()

        until(lambda: len(sqlite_rows(self.directory, ALL_POSITIONS)) == taken + 1, "SQLite has every position", ignoring=[sqlite3.OperationalError])
        self.check_groups()
        self.move_to_postgres(example)
        self.analyze()
        self.erase(browser)
        self.assertEqual(self.commands, [])

    def deliver_with_real_locations(self, browser: Browser, example: Example) -> int:
        """Returns the number of positions."""
        visitor = Visitor(browser, width=360, permissions=["geolocation"], geolocation=location(ROUTE[0]))
        phones = Phones(visitor)
        phones.courier.get_by_role("button", name="Use my real location").click()
        phones.customer.get_by_text("Arrives in 77 s").wait_for()
        phones.customer.get_by_text(NOTIFICATIONS[0]).wait_for()
        self.assertEqual(visitor.complaints, [])

        # The courier leaves the tunnel at the door, so both remaining notifications are due at once.
        phones.tunnel.check()
        visitor.page.context.set_geolocation(location(ROUTE[-1]))
        phones.customer.locator("#courier.outdated").wait_for()
        self.assertRegex(phones.customer.locator("body").inner_text(), r"(?s)Arrives in 77 s.*Position from \d+ s ago · live")

        phones.tunnel.uncheck()
        phones.customer.get_by_text("At your door").wait_for()
        phones.customer.get_by_text(NOTIFICATIONS[-1]).wait_for()
        self.assertEqual(phones.notifications(), NOTIFICATIONS)
        until(lambda: example.notifications(phones.delivery) == NOTIFICATIONS, "the notifications are printed in order")
        self.assertEqual(visitor.overflow(), 0)

        _, taken = phones.progress()
        visitor.page.close()
        return taken

    def post_with_curl(self) -> None:
        """The second post is a retry, which becomes a record but no row."""
        post = self.next_command("/samples")
        for _ in range(2):
            self.assertIn('"written"', run(*post))

    def check_groups(self) -> None:
        listing = self.next_command("floe group list")
        until(lambda: re.findall(r"(?m)^(\w+) +stable +1 +0$", run(*listing)) == ["eta", "history", "notify"], "three groups have no lag")

    def move_to_postgres(self, example: Example) -> None:
        self.assertEqual(example.interrupt(), 0)
        self.assertEqual([process for process in example.process_ids() if Path(f"/proc/{process}").exists()], [])

        expected = sorted(sqlite_rows(self.directory, ALL_POSITIONS))
        self.assertIn(("delivery-17", "phone", 1, "courier-17", 60.168, 24.9456, 18), expected)

        self.start_example("DATABASE_URL", "postgres-example.log")
        until(lambda: sorted(postgres_rows(ALL_POSITIONS)) == expected, "PostgreSQL has the same rows", ignoring=[psycopg.errors.UndefinedTable])

    def analyze(self) -> None:
        # Chromium's locations have no speed, and the retry counts once.
        answer = r"courier-17\W+[\d :-]+\W+18\.0\W+1\b"
        self.assertRegex(run(*self.next_command("floe query")), answer)

        install_duckdb_extensions(self.directory)
        self.assertRegex(run(*self.next_command("floe lake run")), answer)

    def erase(self, browser: Browser) -> None:
        customer = Visitor(browser).page
        customer.goto(f"{ORIGIN}/customer.html?delivery=delivery-17")
        customer.locator("#courier").wait_for(state="visible")
        customer.get_by_text(NOTIFICATIONS[0]).wait_for()

        run(*self.next_command("--tombstone"))
        customer.locator("#courier").wait_for(state="hidden")
        customer.get_by_text("No position").wait_for()
        customer.get_by_text(NOTIFICATIONS[0]).wait_for(state="detached")
