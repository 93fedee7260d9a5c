"""Takes the pictures of the README: the map a moment after a node was killed, and the console."""

import base64
import os
import sys
import time
from pathlib import Path

from browser.browser import Scheme, Visitor, chromium
from browser.demo import Demo
from browser.dev import Dev
from browser.test_map import ALL_HEARD

BYTES_MAX = 250_000
# The browser itself can write WebP, which its screenshots are not.
TO_WEBP = """async (png) => {
  const image = await createImageBitmap(await (await fetch("data:image/png;base64," + png)).blob());
  const canvas = new OffscreenCanvas(image.width, image.height);
  canvas.getContext("2d").drawImage(image, 0, 0);
  const blob = await canvas.convertToBlob({ type: "image/webp", quality: 0.82 });
  return btoa(Array.from(new Uint8Array(await blob.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(""));
}"""


def take_map(scheme: Scheme) -> bytes:
    with Demo(os.environ["FLOE_BIN"]) as demo, chromium() as browser:
        visitor = Visitor(browser, 1360, 850, scheme)
        page = visitor.page
        page.goto(demo.url)
        visitor.wait_for(ALL_HEARD)
        page.wait_for_timeout(46_000)
        page.get_by_role("button", name="Pause Analytics").click()
        page.wait_for_timeout(8_000)
        page.get_by_role("button", name="Kill node 2").click()
        page.mouse.move(0, 0)
        page.wait_for_timeout(3_500)
        return to_webp(visitor)


def take_console(scheme: Scheme) -> bytes:
    """Where courier 42 was, while all of them send."""
    with Dev(os.environ["FLOE_BIN"]) as dev, chromium() as browser:
        visitor = Visitor(browser, 1200, 940, scheme)
        dev.ask("POST", "topics", {"name": "courier.location", "partitions": 12})
        for group in ("customer-ui", "notifications", "analytics"):
            dev.run("consume", "courier.location", "--group", group)
        dev.run("produce", "courier.location", "--key-separator", "\\t", stdin=dev.couriers())
        visitor.page.goto(dev.url)
        time.sleep(75)
        visitor.page.goto(f"{dev.url}/topics/courier.location?key=courier-42")
        visitor.wait_for("document.querySelectorAll('.records li').length > 10")
        return to_webp(visitor)


def to_webp(visitor: Visitor) -> bytes:
    """What the tab shows. The page itself must not run what makes a picture of it."""
    png = visitor.page.screenshot()
    visitor.page.goto("about:blank")
    return base64.b64decode(visitor.page.evaluate(TO_WEBP, base64.b64encode(png).decode()))


def main(target: Path, scheme: Scheme, is_console: bool) -> None:
    webp = take_console(scheme) if is_console else take_map(scheme)
    if len(webp) > BYTES_MAX:
        sys.exit(f"the picture has {len(webp)} bytes, more than {BYTES_MAX}")
    target.write_bytes(webp)
    print(f"{target}: {len(webp)} bytes")


if __name__ == "__main__":
    main(Path(sys.argv[1]), "dark" if "dark" in sys.argv[2:] else "light", "console" in sys.argv[2:])
