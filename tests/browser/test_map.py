"""The demo's live map, as somebody sees and uses it."""

import os
import unittest

from browser.browser import Scheme, Visitor, chromium
from browser.demo import Demo

FLOE = os.environ["FLOE_BIN"]
ALL_HEARD = "document.querySelector('#heard')?.innerText.includes('500 of 500 couriers')"
SECOND = 'node="2"'


def state_of(card: str) -> str:
    return f"document.querySelector('[data-{card}] .state').innerText"


class MapTest(unittest.TestCase):
    def test_a_group_is_paused_and_a_node_fails_and_no_courier_is_missing(self) -> None:
        with Demo(FLOE) as demo, chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(demo.url)
            visitor.wait_for(ALL_HEARD)
            page.get_by_role("button", name="Pause Analytics").click()
            visitor.wait_for(f"{state_of('group=analytics')}.includes('paused')")
            page.get_by_role("button", name="Kill node 2").click()
            visitor.wait_for(f"{state_of(SECOND)}.includes('killed')")
            self.assertTrue(page.get_by_role("button", name="Kill node 1").is_disabled(), "one at a time")
            visitor.wait_for(f"{state_of(SECOND)}.includes('running')")
            self.assertRegex(visitor.text(".price"), r"^Node 2 killed: [1-9]\d* ms$")

            behind = "document.querySelector('[data-group=analytics] .behind').innerText.replace(/lag |,/g, '')"
            visitor.wait_for(f"parseInt({behind}) > 1000")
            self.assertIn("keeping up", page.inner_text("[data-group=notifications] .state"))
            page.get_by_role("button", name="Resume Analytics").click()
            visitor.wait_for(f"{state_of('group=analytics')}.includes('keeping up')")
            visitor.wait_for(ALL_HEARD)

            demo.interrupt()
            visitor.wait_for("document.body.innerText.includes('Nothing was lost.')")
            report = demo.report()
            self.assertEqual((report["verdict"], report["lost"], report["kills"]), ("pass", 0, 1), report)
            self.assertEqual(visitor.complaints, [])

    def test_it_fits_every_screen_and_needs_no_mouse(self) -> None:
        with Demo(FLOE, "--couriers", "500") as demo, chromium() as browser:
            screens: list[tuple[int, Scheme]] = [(360, "light"), (360, "dark"), (800, "light"), (1440, "dark")]
            for width, scheme in screens:
                with self.subTest(width=width, scheme=scheme):
                    visitor = Visitor(browser, width, 740, scheme)
                    visitor.page.goto(demo.url)
                    visitor.wait_for(ALL_HEARD)
                    self.assertLessEqual(visitor.overflow(), 0, "no sideways scrolling")
                    stops = visitor.tab_stops()
                    for button in ["Pause Analytics", "Kill node 1", "Kill node 3"]:
                        self.assertIn(button, stops)
                    self.assertEqual(visitor.complaints, [])
                    visitor.page.close()


if __name__ == "__main__":
    unittest.main()
