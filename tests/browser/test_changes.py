"""The dialogs that create, purge and reset a queue, and the one that registers a schema."""

import json
import os
import unittest

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE, Dev

FLOE = os.environ["FLOE_BIN"]


def order(id_type: str) -> str:
    return json.dumps({"type": "record", "name": "Order", "doc": HOSTILE, "fields": [{"name": "id", "type": id_type}]})


class ChangesTest(unittest.TestCase):
    dev: Dev

    @classmethod
    def setUpClass(cls) -> None:
        cls.dev = cls.enterClassContext(Dev(FLOE))

    def setUp(self) -> None:
        self.visitor = Visitor(self.enterContext(chromium()), width=360)
        self.page = self.visitor.page
        self.dialog = self.page.locator("dialog")

    def press(self, button: str, expected: str | None = None) -> None:
        """Presses a button of the dialog, and waits until the dialog has the expected text."""
        self.dialog.get_by_role("button", name=button, exact=True).click()
        if expected:
            self.visitor.wait_until(lambda: expected in self.visitor.text("dialog"), f"the dialog says: {expected}")
            self.assertTrue(self.dialog.evaluate("(it) => it.scrollWidth <= it.clientWidth"), "no sideways scrolling")

    def await_lag(self, queue: str, lag: int) -> None:
        self.visitor.wait_until(lambda: self.dev.ask("GET", f"queue?name={queue}")["lag"] == lag, f"the lag is {lag}")

    def open_queue(self, queue: str, jobs: int) -> None:
        """Creates a queue that reads a topic of the same name, and opens its page."""
        self.dev.command("topic", "create", queue, "-p", "1")
        self.dev.command("queue", "create", queue, "--topic", queue)
        self.dev.produce(queue, [{"value": "job"}] * jobs)
        self.await_lag(queue, jobs)
        self.page.goto(f"{self.dev.url}/queue?name={queue}")

    def test_a_new_queue_is_checked_against_its_topics_before_it_is_created(self) -> None:
        self.dev.command("topic", "create", "emails", "--set", "retention.ms=1h")
        self.dev.command("topic", "create", "texts")
        self.dev.produce("emails", [{"value": "job"}] * 3)
        self.page.goto(f"{self.dev.url}/queues")
        self.page.get_by_role("button", name="New queue").click()
        self.dialog.get_by_label("Name", exact=True).fill("mailer")
        self.dialog.get_by_label("Topics").fill("emails, text")
        self.press("Preview")
        self.assertRegex(self.visitor.text("dialog .refusal"), r"\btext\b")

        self.dialog.get_by_label("Topics").fill("emails, texts")
        self.dialog.get_by_label("Delivery delay").fill("12h")
        self.press("Preview", "gets 3 existing records of emails")
        self.assertRegex(self.visitor.text("dialog .warning"), "emails")
        self.assertEqual(self.dev.ask("GET", "queues?search=mailer")["total"], 0)

        self.dialog.get_by_label("Delivery delay").fill("15m")
        self.dialog.get_by_label("Keep the order of each key").check()
        self.press("Preview", "dead letters go to dlq.mailer")
        self.assertEqual(self.dialog.locator(".warning").count(), 0)
        self.press("Create")
        self.page.get_by_text("delivers each job 15 min after").wait_for()
        self.page.get_by_text("only after the earlier ones with its key").wait_for()
        self.assertEqual(self.dev.ask("GET", "queue?name=mailer")["topics"], ["emails", "texts"])

    def test_a_purge_discards_only_the_jobs_that_it_has_shown(self) -> None:
        self.open_queue("purged", 5)
        self.page.get_by_role("button", name="Purge").click()
        self.press("Preview", "discards 5 jobs")
        self.dev.produce("purged", [{"value": "late"}] * 2)
        self.await_lag("purged", 7)

        self.press("Discard the jobs", "discarded 5 jobs.")
        self.assertNotIn("preview", self.visitor.text("dialog"))
        self.await_lag("purged", 2)
        self.assertEqual(self.visitor.complaints, [])

    def test_a_purge_says_so_if_jobs_have_returned_since_its_preview(self) -> None:
        self.open_queue("returned", 5)
        self.dev.command("queue", "reset", "returned", "--to", "3")
        self.await_lag("returned", 2)
        self.page.get_by_role("button", name="Purge").click()
        self.press("Preview", "discards 2 jobs")

        self.dev.command("queue", "reset", "returned", "--to", "start")
        self.press("Discard the jobs", "discarded 5 jobs. The preview showed only 2")

    def test_a_reset_keeps_unfinished_jobs_by_default_and_counts_them_otherwise(self) -> None:
        self.open_queue("reset", 4)
        self.page.get_by_role("button", name="Reset").click()
        self.dialog.locator("select[name=place]").select_option("end")
        self.press("Preview", "discards no unfinished job. The queue’s position does not change. In 1 partition, it stays at its oldest unfinished job")
        self.dialog.get_by_label("If an unfinished job is older").uncheck()
        self.press("Preview", "discards up to 4 unfinished jobs")
        self.dev.produce("reset", [{"value": "late"}])
        self.press("Reset", "discarded up to 4 unfinished jobs")
        self.await_lag("reset", 1)

        self.press("Close")
        self.page.get_by_role("button", name="Reset").click()
        self.press("Preview", "goes back by 4 records")
        self.press("Reset", "discarded no unfinished job")
        self.assertNotRegex(self.visitor.text("dialog"), "does not change|it stays")
        self.await_lag("reset", 5)
        self.assertEqual(self.visitor.complaints, [])

    def test_a_schema_is_registered_only_after_it_has_passed_the_check(self) -> None:
        text = self.dialog.locator("textarea[name=schema]")
        register = self.dialog.get_by_role("button", name="Register")
        self.page.goto(f"{self.dev.url}/schemas")
        self.page.get_by_role("button", name="Register a schema").click()
        self.dialog.get_by_label("Subject").fill("orders-value")
        text.fill(order("int"))
        self.press("Check compatibility", "has no versions")
        self.press("Register")

        self.page.get_by_role("button", name="New version").click()
        self.press("Check compatibility", "already version 1")
        self.assertTrue(register.is_disabled())
        text.fill(order("string"))
        self.press("Check compatibility", "violates the compatibility level BACKWARD")
        self.assertTrue(register.is_disabled())

        text.fill(order("long"))
        self.press("Check compatibility", "The schema is compatible.")
        self.assertEqual(self.dev.ask("GET", "schema?subject=orders-value")["versions"], [1])
        self.press("Register")
        self.page.wait_for_url("**/schema?subject=orders-value&version=2")
        self.page.locator(".schema pre", has_text='"long"').wait_for()
        self.assertEqual(self.visitor.complaints, [])

        # Another user registers a version between the check and the confirmation.
        self.page.get_by_role("button", name="New version").click()
        text.fill(order("float"))
        self.press("Check compatibility", "The schema is compatible.")
        self.dev.command("schema", "add", "orders-value", "-", "--type", "avro", stdin=order("double"))
        self.press("Register", "Check compatibility")
        self.dialog.locator(".refusal").wait_for()
        self.assertNotIn("The schema is compatible.", self.visitor.text("dialog"))

    def test_a_new_version_starts_with_the_type_and_the_references_of_the_shown_one(self) -> None:
        item = 'syntax = "proto3";\nmessage Item { string name = 1; }\n'
        cart = 'syntax = "proto3";\nimport "item.proto";\nmessage Cart { Item item = 1; }\n'
        self.dev.command("schema", "add", "item", "-", "--type", "protobuf", stdin=item)
        self.dev.command("schema", "add", "carts-value", "-", "--type", "protobuf", "--reference", "item.proto=item:1", stdin=cart)
        self.page.goto(f"{self.dev.url}/schema?subject=carts-value")
        self.page.get_by_role("button", name="New version").click()
        self.dialog.locator("textarea[name=schema]").fill(cart.replace("1;", "1; int32 count = 2;"))
        self.press("Check compatibility", "The schema is compatible.")
        self.press("Register")

        self.page.wait_for_url("**&version=2")
        shown = self.dev.ask("GET", "schema?subject=carts-value")["shown"]
        self.assertEqual((shown["schemaType"], shown["references"]), ("PROTOBUF", [{"name": "item.proto", "subject": "item", "version": 1}]))
