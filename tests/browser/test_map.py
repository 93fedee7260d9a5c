"""The demo's live map, as somebody sees and uses it."""

import math
import os
import unittest

from browser.browser import Scheme, Visitor, chromium
from browser.demo import Demo

FLOE = os.environ["FLOE_BIN"]
ALL_HEARD = "document.querySelector('#heard')?.innerText.includes('500 of 500 couriers')"
PICTURE = "document.querySelector('#couriers').toDataURL()"
GROUND = "document.querySelector('#streets').toDataURL()"
# Whether the map contains the color of a symbol in the legend.
IS_DRAWN = """(symbol) => {
    const color = getComputedStyle(document.querySelector(`.keys .${symbol}`)).backgroundColor.match(/\\d+/g).map(Number);
    const canvas = document.querySelector('#streets');
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    return data.some((_, at) => at % 4 === 0 && color.every((part, place) => data[at + place] === part));
}"""
SIZE = "(({ width, height }) => [width, height])(document.querySelector('#couriers').getBoundingClientRect())"
SECOND = 'node="2"'

FAILOVER = "The watch has continued after a leader change."
# The center of the ring around the followed courier, which is the only arc of that width, or null.
RING = """() => new Promise((resolve) => {
    const context = document.querySelector('#couriers').getContext('2d');
    let center = null;
    context.arc = function (x, y, ...rest) {
        if (this.lineWidth === 2.5) center = [x, y];
        CanvasRenderingContext2D.prototype.arc.call(this, x, y, ...rest);
    };
    requestAnimationFrame(() => requestAnimationFrame(() => { delete context.arc; resolve(center); }));
})"""
# The strip's label just after a failover and 70 seconds later. Every state of the demo repeats the last failover.
LABELS = """async () => {
    const { Strip } = await import(new URL('strip.js', document.querySelector('script[type=module]').src));
    const strip = new Strip(null);
    return [[2000, [[20, 281, 0, 0]]], [72000, []]].map(([at, bars]) => {
        strip.tick(at, bars);
        strip.failover({ node: 1, killed: true, at_ms: 1000 });
        return strip.summary().price ?? null;
    });
}"""


def await_next_position(visitor: Visitor) -> None:
    def offset() -> int:
        return int(visitor.text("#follow .offset").replace(",", ""))

    before = offset()
    visitor.wait_until(lambda: offset() > before, f"a position after offset {before} arrives")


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
            self.assertEqual(page.evaluate(LABELS), ["Node 1 killed: 281 ms", None])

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

    def test_pausing_the_group_of_the_map_freezes_the_map_and_the_page_links_to_the_console(self) -> None:
        with Demo(FLOE) as demo, chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page

            def is_moving() -> bool:
                before = page.evaluate(PICTURE)
                # Longer than the interval between two positions of a courier.
                page.wait_for_timeout(1500)
                return bool(page.evaluate(PICTURE) != before)

            page.goto(demo.url)
            visitor.wait_for(ALL_HEARD)
            visitor.wait_until(is_moving, "the couriers move")
            page.locator("[data-group=customer-ui] button").click()
            page.locator("#frozen").wait_for()
            visitor.wait_until(lambda: not is_moving(), "the couriers stand still")
            self.assertIn("500 of 500 couriers as last seen", visitor.text("#heard"))
            self.assertIn("keeping up", visitor.text("[data-group=analytics] .state"))
            page.locator("[data-group=customer-ui] button").click()
            page.locator("#frozen").wait_for(state="hidden")
            visitor.wait_until(is_moving, "the couriers move again")

            with page.expect_popup() as popup:
                page.get_by_role("link", name="Open the web console").click()
            popup.value.get_by_role("link", name="customer-ui").wait_for()
            self.assertEqual(visitor.complaints, [])

    def test_a_clicked_courier_is_followed_while_its_leader_is_killed(self) -> None:
        with Demo(FLOE) as demo, chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            streams: list[str] = []
            page.on("request", lambda request: streams.append(request.url) if "/api/couriers/" in request.url else None)
            page.goto(demo.url)
            visitor.wait_for(ALL_HEARD)
            size = page.evaluate(SIZE)
            self.assertIsNone(page.evaluate(RING))
            page.locator("#couriers").click(position={"x": 200, "y": 300})
            self.assertLess(math.dist(page.evaluate(RING), (200, 300)), 60, "the ring is around a courier near the click")
            await_next_position(visitor)
            courier = visitor.text("#follow code")
            self.assertEqual(streams, [f"{demo.url.rstrip('/')}/api/couriers/{courier.removeprefix('courier-')}"])

            self.kill_nodes_until_the_leader_changes(visitor)
            await_next_position(visitor)
            self.assertEqual(visitor.text("#follow code"), courier)
            self.assertEqual(len(streams), 1, "the stream stayed open")
            self.assertEqual(page.evaluate(SIZE), size, "the text below the map does not resize it")

            page.get_by_role("button", name="Stop following").click()
            self.assertIsNone(page.evaluate(RING))
            page.get_by_role("button", name="Follow one").press("Enter")
            await_next_position(visitor)
            demo.interrupt()
            visitor.wait_for("document.body.innerText.includes('Nothing was lost.')")
            page.locator("#couriers").click()
            self.assertEqual((visitor.text("#follow"), len(streams)), ("", 2), "nobody can be followed after the end")
            self.assertEqual(visitor.complaints, [])

    def test_the_map_is_zoomed_and_moved_and_its_legend_has_its_colors(self) -> None:
        with Demo(FLOE) as demo, chromium() as browser:
            visitor = Visitor(browser)
            page = visitor.page
            page.goto(demo.url)
            visitor.wait_for(ALL_HEARD)
            views = [page.evaluate(GROUND)]

            def assert_new_view(action: str) -> None:
                views.append(page.evaluate(GROUND))
                self.assertTrue(views[-1] not in views[:-1], action)

            self.assertTrue(page.get_by_role("button", name="Zoom out").is_disabled())
            page.get_by_role("button", name="Zoom in").click()
            assert_new_view("zoom")
            page.keyboard.press("ArrowLeft")
            assert_new_view("arrow key")
            page.mouse.move(200, 200)
            page.mouse.down()
            page.mouse.move(150, 300, steps=3)
            page.mouse.up()
            assert_new_view("drag")
            self.assertIsNone(page.evaluate(RING), "a drag selects no courier")
            page.locator("#couriers").click(position={"x": 200, "y": 400})
            page.get_by_role("button", name="Zoom in").click()
            self.assertLess(math.dist(page.evaluate(RING), [side / 2 for side in page.evaluate(SIZE)]), 60, "it zooms to the courier")
            for _ in range(2):
                page.get_by_role("button", name="Zoom out").click()
            self.assertTrue(page.evaluate(GROUND) == views[0], "the whole map is back")
            self.assertEqual(visitor.complaints, [])
            # Chromium warns about repeated reads of a canvas, so these come after the check for complaints.
            for symbol in ("park", "water", "street", "restaurant"):
                self.assertTrue(page.evaluate(IS_DRAWN, symbol), symbol)

    def kill_nodes_until_the_leader_changes(self, visitor: Visitor) -> None:
        for node in (1, 2, 3):
            # The button is disabled until the previous node is running again.
            visitor.page.get_by_role("button", name=f"Kill node {node}").click()
            state = state_of(f'node="{node}"')
            visitor.wait_for(f"{state}.includes('killed')")
            # The first of these positions may have been written before the kill.
            await_next_position(visitor)
            await_next_position(visitor)
            if FAILOVER in visitor.text("#follow"):
                return
        self.fail("every node was killed, but the page reports no leader change")

    def test_a_laptop_shows_the_kill_buttons_and_the_latency_without_scrolling(self) -> None:
        with Demo(FLOE) as demo, chromium() as browser:
            # The second height is what a browser's toolbars leave of the first.
            for height in (850, 700):
                visitor = Visitor(browser, 1360, height)
                page = visitor.page
                page.goto(demo.url)
                visitor.wait_for(ALL_HEARD)

                buttons = [page.get_by_role("button", name=f"Kill node {node}") for node in (1, 2, 3)]
                for element in [*buttons, page.locator("#strip")]:
                    box = element.bounding_box()
                    assert box, f"{element} is hidden"
                    self.assertLessEqual(box["y"] + box["height"], height, element)
                self.assertLessEqual(visitor.overflow(), 0, "no sideways scrolling")
                page.close()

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
                    for button in ["Follow one", "Pause Analytics", "Kill node 1", "Kill node 3"]:
                        self.assertIn(button, stops)
                    self.assertEqual(visitor.complaints, [])
                    visitor.page.close()


if __name__ == "__main__":
    unittest.main()
