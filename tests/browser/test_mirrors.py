"""The page of mirrors."""

import os
import re
import tempfile
import unittest
from pathlib import Path

from launcher import free_base_port
from launcher.cluster import Cluster

from browser.browser import Visitor, chromium
from browser.dev import Dev

FLOE = os.environ["FLOE_BIN"]


class MirrorsTest(unittest.TestCase):
    def test_a_mirror_shows_the_state_of_its_topics_and_why_one_has_stopped(self) -> None:
        sources = self.enterContext(tempfile.TemporaryDirectory())
        new = Cluster(FLOE, Path(sources), free_base_port())
        self.addCleanup(new.end)
        new.settings.append(f"mirror.sources={sources}")
        new.start(1, seeds=[1])
        with Dev(FLOE) as old, chromium() as browser:
            Path(sources, "old.toml").write_text(f'bootstrap = ["{old.kafka[0]}"]\nallowed_hosts = ["localhost", "127.0.0.1"]\n')
            old.command("topic", "create", "orders", "-p", "1")
            old.produce("orders", [{"value": "a"}])
            new.run("mirror", "add", "old", "--topics", "orders")
            visitor = Visitor(browser)
            visitor.page.goto(f"http://{new.address(1, 'http')}/mirrors")
            rows = visitor.page.locator("tbody tr")
            following = re.compile(r"orders\s+following\s+0\s")
            visitor.wait_until(lambda: any(map(following.match, rows.all_inner_texts())), "the topic follows")
            old.ask("DELETE", "topics/orders")
            stopped = re.compile(r"orders\s+stopped\s.*has deleted it", re.DOTALL)
            visitor.wait_until(lambda: any(map(stopped.match, rows.all_inner_texts())), "the reason is shown")
            self.assertEqual(visitor.complaints, [])
