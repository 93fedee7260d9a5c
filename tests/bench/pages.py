"""Measures how soon the console shows its first figures, and how smoothly the map moves."""

import os

from browser.browser import Visitor, chromium
from browser.demo import Demo
from browser.dev import Dev
from browser.test_map import ALL_HEARD

ROUNDS = 5
NOTE_FIRST_FIGURES = """new MutationObserver(() => {
  if (document.querySelector("main")?.textContent.includes("analytics")) window.figuresMs ??= performance.now();
}).observe(document, { childList: true, subtree: true })"""
FRAMES_IN_TWO_SECONDS = """new Promise((done) => {
  const end = performance.now() + 2000;
  const count = (frames) => requestAnimationFrame((now) => (now < end ? count(frames + 1) : done(frames)));
  count(0);
})"""


def main() -> None:
    floe = os.environ["FLOE_BIN"]
    with Dev(floe) as dev, chromium() as browser:
        dev.fill()
        dev.await_groups(4)
        times_ms = []
        for _ in range(ROUNDS):
            # Each has an empty cache. The start of its tab is not the page's time.
            visitor = Visitor(browser)
            visitor.page.add_init_script(NOTE_FIRST_FIGURES)
            visitor.page.wait_for_timeout(1000)
            visitor.page.goto(dev.url)
            visitor.wait_for("window.figuresMs")
            times_ms.append(round(visitor.page.evaluate("window.figuresMs")))
            visitor.page.close()
        print(f"the console's first figures, ms: {sorted(times_ms)}")
    with Demo(floe) as demo, chromium() as browser:
        visitor = Visitor(browser)
        visitor.page.goto(demo.url)
        visitor.wait_for(ALL_HEARD)
        rates = [visitor.page.evaluate(FRAMES_IN_TWO_SECONDS) // 2 for _ in range(ROUNDS)]
        print(f"the map, frames a second: {sorted(rates)}")


if __name__ == "__main__":
    main()
