"""Debian's Chromium, driven by Playwright, and everything that it complains about."""

# mypy: disable-error-code="import-not-found"

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Literal

from playwright.sync_api import Browser, ConsoleMessage, Error, Page, sync_playwright

Scheme = Literal["light", "dark"]
LIMIT_MS = 30_000
# Chromium would look for its maker's services, which no test needs.
FLAGS = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]


def program() -> str | None:
    """Where the browser is: $CHROMIUM, else on the path."""
    return os.environ.get("CHROMIUM") or shutil.which("chromium")


@contextmanager
def chromium() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program(), args=FLAGS)
        try:
            yield browser
        finally:
            browser.close()


class Visitor:
    """A tab, and what its console said."""

    def __init__(self, browser: Browser, width: int = 1280, height: int = 800, scheme: Scheme = "light", **options: Any) -> None:
        self.complaints: list[str] = []
        self.page: Page = browser.new_page(viewport={"width": width, "height": height}, color_scheme=scheme, **options)
        self.page.set_default_timeout(LIMIT_MS)
        self.page.on("console", self._heard)
        self.page.on("pageerror", self._failed)

    def _heard(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self.complaints.append(f"{message.type}: {message.text}")

    def _failed(self, error: Error) -> None:
        self.complaints.append(f"uncaught: {error}")

    def text(self, selector: str) -> str:
        return str(self.page.inner_text(selector))

    def wait_for(self, condition: str) -> None:
        """Until an expression of JavaScript is true. Asked from outside: the page's policy forbids `eval`."""
        self.wait_until(lambda: self.page.evaluate(condition), condition)

    def wait_until(self, holds: Callable[[], object], condition: str) -> None:
        """Until `holds` returns a true value. `condition` describes it for the failure message."""
        deadline = time.monotonic() + LIMIT_MS / 1000
        while not holds():
            if time.monotonic() > deadline:
                raise AssertionError(f"never true: {condition}\nThe page says:\n{self.text('body')}")
            self.page.wait_for_timeout(100)

    def overflow(self) -> int:
        """By how many pixels the page is wider than the window."""
        return int(self.page.evaluate("document.documentElement.scrollWidth - innerWidth"))

    def tab_stops(self) -> list[str]:
        """What the Tab key reaches, in order, until it comes round."""
        stops: list[str] = []
        self.page.evaluate("document.activeElement.blur()")
        while len(stops) < 100:
            self.page.keyboard.press("Tab")
            stop = str(self.page.evaluate("document.activeElement.textContent.replace(/\\s+/g, ' ').trim()"))
            if stop in stops or self.page.evaluate("document.activeElement === document.body"):
                break
            stops.append(stop)
        return stops
