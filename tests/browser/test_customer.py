"""The demo's page for a customer, on a phone."""

import os
import unittest

from browser.browser import Visitor, chromium
from browser.demo import Demo

FLOE = os.environ["FLOE_BIN"]
READ_OTHER_KEY = """async ([library, key]) => {
    const { token } = await (await fetch(`api/deliveries/${key}/token`)).json();
    const { connect } = await import(library);
    return connect({ token }).get("delivery.location", key + 0).catch((error) => error.code);
}"""


class CustomerTest(unittest.TestCase):
    def test_one_delivery_is_followed_through_the_app_server_while_a_node_is_killed(self) -> None:
        with Demo(FLOE, "--couriers", "40", "--speed", "8") as demo, chromium() as browser:
            operator = Visitor(browser).page
            operator.goto(demo.url)
            link = operator.get_by_role("link", name="Open a customer’s page").evaluate("(link) => link.href")

            visitor = Visitor(browser, 390, 664, is_mobile=True)
            page = visitor.page
            with page.expect_request("**/v1/floe.js") as library:
                page.goto(link)
            self.assertFalse(library.value.url.startswith(demo.url), "the app server is another origin")

            page.get_by_text("On its way to you").wait_for()
            page.get_by_role("img", name="the route to you").wait_for()
            key = visitor.text("code")
            operator.get_by_role("button", name="Kill node 1").click()
            page.get_by_text("Delivered. Enjoy!").wait_for()
            self.assertEqual((visitor.text("code"), visitor.text("#status")), (key, "● Live"))

            for width, height in ((390, 664), (320, 568), (740, 360), (1360, 850)):
                page.set_viewport_size({"width": width, "height": height})
                visitor.wait_for(f"document.documentElement.scrollWidth <= {width} && document.documentElement.scrollHeight <= {height}")
            self.assertEqual(visitor.complaints, [])

            self.assertEqual(page.evaluate(READ_OTHER_KEY, [library.value.url, key]), "denied")
            demo.interrupt()
            self.assertEqual(demo.report()["verdict"], "pass")
            page.get_by_text("Connecting…").wait_for()
