"""The pages of queues."""

import json
import os
import re
import subprocess
import unittest

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, Dev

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

    def test_the_worst_of_many_queues_comes_first_and_all_can_be_reached(self) -> None:
        with Dev(FLOE, "--nodes", "1") as dev, chromium() as browser:
            # A topic has at most 64 queues.
            for topic in ("idle0", "idle1", "busy"):
                dev.ask("POST", "topics", {"name": topic})
            for number in range(110):
                dev.ask("POST", "queues", {"queue": f"q{number:03}", "topics": [f"idle{number % 2}"], "configs": {"errors.deadletterqueue.topic.name": "dead"}})
            dev.command("queue", "create", "worst", "--topic", "busy")
            dev.produce("busy", [{"value": "job"}] * 9)
            visitor = Visitor(browser, width=360)
            page = visitor.page
            names = page.locator("tbody tr td:first-child")

            page.goto(dev.url)
            page.locator(".attention").get_by_text("worst has a lag of 9 and no consumer").wait_for()
            self.assertEqual(visitor.text(".first-queues tbody a"), "worst")

            page.get_by_role("link", name="all 111").click()
            for shown in (50, 100):
                page.get_by_text(f"{shown} of 111").wait_for()
                page.get_by_role("button", name="Show more").click()
            page.get_by_role("link", name="q109").wait_for()
            self.assertEqual(names.all_inner_texts(), ["worst", *(f"q{number:03}" for number in range(110))])
            self.assertLessEqual(visitor.overflow(), 0)

            # The queues of this topic displace the 25 others from the first page.
            dev.produce("idle1", [{"value": "job"}])
            page.get_by_text("86 of 111").wait_for()
            page.get_by_role("button", name="Show more").click()
            visitor.wait_until(lambda: len(set(names.all_inner_texts())) == 111, "all queues are listed again")

            page.get_by_role("link", name="by name").click()
            visitor.wait_until(lambda: names.all_inner_texts() == [f"q{number:03}" for number in range(50)], "the first names are listed")
            page.get_by_label("Search queues").fill("q107")
            visitor.wait_until(lambda: names.all_inner_texts() == ["q107"], "the queue is found")
            self.assertEqual(visitor.complaints, [])

    def test_dead_letters_show_their_reasons_and_are_redriven_after_a_preview(self) -> None:
        with Dev(FLOE) as dev, chromium() as browser:
            dev.command("topic", "create", "emails", "-p", "1")
            dev.command("queue", "create", QUEUE, "--topic", "emails", "--config", "errors.deadletterqueue.topic.name=dead")
            dev.produce("emails", [{"key": "k", "value": HOSTILE}] * 3)
            work = [FLOE, "queue", "work", QUEUE, "-n", "3", "--server", dev.server, "--", "sh", "-c", "exit 65"]
            subprocess.run(work, check=True, capture_output=True, timeout=60)
            visitor = Visitor(browser, width=360)
            page = visitor.page
            dialog = page.locator("dialog")

            page.goto(f"{dev.url}/topics/dead")
            page.locator(".records summary").first.click()
            page.get_by_role("button", name="Send again").click()
            self.assertEqual(dialog.get_by_label("Destination topic").input_value(), "emails")
            dialog.get_by_role("link", name=QUEUE).click()

            page.locator(".records .note").nth(2).wait_for()
            self.assertRegex(visitor.text(".reasons tbody"), r"65.*\s3$")
            self.assertRegex(visitor.text(".records .note"), r"65.* emails/0@0 · deliveries: 1")
            self.assertEqual(visitor.text(".records code"), HOSTILE)
            self.assertEqual(page.locator(".chart polyline").count(), 1)
            self.assertLessEqual(visitor.overflow(), 0)

            dev.ask("POST", "topics/emails/trim", {"to": "1"})
            page.get_by_role("button", name="Redrive").click()
            dialog.get_by_role("button", name="Preview").click()
            self.assertIn("stops at emails/0@0", visitor.text(".preview"))
            dialog.get_by_label("Skip the records").check()
            dialog.get_by_role("button", name="Preview").click()
            self.assertIn("2 reopened, 0 republished, 1 skipped", visitor.text(".preview"))
            self.assertEqual(dev.ask("GET", "queues")["queues"][0]["pending_dead_letters"], 3)

            dialog.get_by_role("button", name="Redrive").click()
            dialog.get_by_text("Done: 2 reopened, 0 republished, 1 skipped").wait_for()
            dialog.get_by_role("button", name="Close").click()
            page.get_by_text("No dead letter awaits a redrive.").wait_for()
            self.assertRegex(visitor.text(".overview .facts"), r"(?s)Lag\s+2\s.*Dead letters\s+0$")
            self.assertEqual(visitor.complaints, [])

    def test_a_topic_and_its_delete_dialog_name_its_queues(self) -> None:
        with Dev(FLOE) as dev, chromium() as browser:
            dev.command("topic", "create", "jobs", "-p", "1")
            dev.command("queue", "create", "thumbnailer", "--topic", "jobs")
            dev.produce("jobs", [{"value": "job"}] * 50)
            visitor = Visitor(browser)

            visitor.page.goto(f"{dev.url}/topics/jobs?tab=groups")
            visitor.wait_until(lambda: re.search(r"thumbnailer\s+0\s+50", visitor.text("main")), "the queue is listed")
            self.assertNotIn("No consumer group", visitor.text("main"))

            visitor.page.get_by_role("link", name="Settings").click()
            visitor.page.get_by_role("button", name="Delete the topic").click()
            self.assertIn("thumbnailer reads it. Unfinished records: 50", visitor.text("dialog"))

            dialog = visitor.page.locator("dialog")
            dialog.get_by_role("button", name="Cancel").click()
            visitor.page.get_by_role("button", name="Delete old records").click()
            dialog.locator("select[name=place]").select_option("end")
            dialog.get_by_role("button", name="Preview").click()
            dialog.get_by_text("thumbnailer loses unfinished jobs of jobs: up to 50").wait_for()

            visitor.page.goto(f"{dev.url}/topics/dlq.thumbnailer?tab=settings")
            visitor.wait_until(lambda: re.search(r"Dead letters of\s+thumbnailer", visitor.text(".facts")), "the queue is named")
            self.assertNotIn("Queues", visitor.text(".facts"))
            visitor.page.get_by_role("button", name="Delete the topic").click()
            self.assertIn("thumbnailer needs it for its dead letters", visitor.text("dialog"))
            self.assertEqual(visitor.complaints, [])

    def test_a_large_redrive_waits_for_room_and_leaves_the_records_that_fail_again(self) -> None:
        # A partition has room for 20,000 open records.
        count = 20_100
        with Dev(FLOE, "--nodes", "1") as dev, chromium() as browser:
            topic_id = dev.ask("POST", "topics", {"name": "jobs"})["topic_id"]
            dev.command("produce", "jobs", stdin="job\n" * count)
            dev.command("queue", "create", "q", "--topic", "jobs", "--config", "errors.deadletterqueue.topic.name=dead,share.auto.offset.reset=latest")

            def letter(offset: int) -> str:
                place = {"group": "q", "topic": "jobs", "partition": "0", "offset": str(offset)}
                headers = [{"key": f"__dlq.errors.{name}", "value": value} for name, value in place.items()]
                return json.dumps({"value": "job", "headers": [*headers, {"key": "floe.topic.id", "value": topic_id}]})

            dev.command("produce", "dead", "--input", "json", stdin="\n".join(map(letter, range(count))))
            page = Visitor(browser).page
            dialog = page.locator("dialog")
            page.goto(f"{dev.url}/queue?name=q")
            page.get_by_role("button", name="Redrive").click()
            dialog.get_by_role("button", name="Preview").click()
            dialog.get_by_role("button", name="Redrive").click()
            dialog.get_by_text("Waiting for consumers").wait_for()

            work = [FLOE, "queue", "work", "q", "-n", "200", "--jobs", "8", "--server", dev.server, "--", "sh", "-c", "exit 65"]
            subprocess.run(work, check=True, capture_output=True, timeout=60)
            dialog.get_by_text("Done: 20,100 reopened").wait_for()
