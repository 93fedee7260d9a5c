"""The pages of queues."""

import os
import re
import subprocess
import unittest

from browser.browser import Visitor, chromium
from browser.dev import Dev

FLOE = os.environ["FLOE_BIN"]
QUEUE = "<b>mail & more</b>"


class QueuesTest(unittest.TestCase):
    def test_a_queue_shows_its_waiting_records_and_its_dead_letters(self) -> None:
        with Dev(FLOE) as dev, chromium() as browser:
            dev.command("topic", "create", "emails", "-p", "1")
            settings = ("errors.deadletterqueue.topic.name=dead", "share.retry.backoff.ms=1h")
            dev.command("queue", "create", QUEUE, "--topic", "emails", "--config", ",".join(settings))
            dev.produce("emails", [{"key": "k", "value": str(code)} for code in (0, 1, 1, 65, 0)])
            work = [FLOE, "queue", "work", QUEUE, "-n", "4", "--server", dev.server, "--", "sh", "-c", "exit $(cat)"]
            subprocess.run(work, check=True, capture_output=True, timeout=60)
            visitor = Visitor(browser)
            visitor.page.goto(f"{dev.url}/queues")
            rows = visitor.page.locator("tbody tr")
            counts = re.compile(re.escape(QUEUE) + r"\s+emails\s+0\s+3\s+0\s+2\s+1$")
            visitor.wait_until(lambda: any(map(counts.match, rows.all_inner_texts())), "the queue is listed")
            visitor.page.get_by_role("link", name=QUEUE).click()
            partition = re.compile(r"emails\s+0\s+1\s+3\s+0\s+2\s+0\s+\S")
            visitor.wait_until(lambda: any(map(partition.match, rows.all_inner_texts())), "its partition is shown")
            self.assertEqual(visitor.text("h1"), QUEUE)
            self.assertEqual(visitor.complaints, [])
