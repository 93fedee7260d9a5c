"""Editing users and ACLs in the console."""

import os
import tempfile
import unittest
from pathlib import Path

from deploy.page import PASSWORD, secured_cluster, start
from launcher import PORTS_PER_NODE, free_base_port
from launcher.cluster import Cluster

from browser.browser import Visitor, chromium
from browser.dev import HOSTILE


class AccessTest(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.cluster = cluster = secured_cluster(directory, (1,), "http.changes=true", "cluster.seeds=")
        os.chmod(directory / "password", 0o600)
        cluster.base_port = free_base_port() - PORTS_PER_NODE
        cls.addClassCleanup(cluster.end)
        start(cluster, (1,))

    def setUp(self) -> None:
        self.url = f"https://{self.cluster.address(1, 'http')}"
        self.browser = self.enterContext(chromium())
        self.visitor = self.log_in("admin", PASSWORD)
        self.page = self.visitor.page
        self.dialog = self.page.locator("dialog")

    def log_in(self, user: str, password: str) -> Visitor:
        return Visitor(self.browser, 360, 740, ignore_https_errors=True, http_credentials={"username": user, "password": password})

    def status(self, user: str, password: str) -> int:
        """The HTTP status with which a user gets the list of users."""
        return int(self.log_in(user, password).page.request.get(f"{self.url}/api/v1/users").status)

    def submit(self, button: str, **fields: str) -> None:
        for name, text in fields.items():
            self.dialog.locator(f"[name={name}]").fill(text)
        self.assertEqual(self.page.locator("img").count(), 0, "names stay text")
        self.assertLessEqual(self.visitor.overflow(), 0, "no sideways scrolling")
        self.dialog.get_by_role("button", name=button).click()

    def test_a_user_is_created_changed_and_deleted(self) -> None:
        user = f"{HOSTILE}&a/+#"
        row = self.page.locator("tr", has_text=user)
        self.page.goto(f"{self.url}/users")
        self.page.get_by_role("button", name="New user").click()
        self.submit("Create", user=user, password="first", repeated="frist")
        self.assertIn("do not match", self.visitor.text("dialog .refusal"))
        self.submit("Create", repeated="first")
        row.get_by_role("button", name="Promote").click()
        self.assertEqual(self.status(user, "first"), 403)
        self.submit("Confirm")
        row.get_by_role("button", name="Demote").wait_for()
        row.get_by_role("button", name="Password").click()
        self.submit("Change", password="second", repeated="second")
        self.submit("Close")
        self.assertEqual([self.status(user, password) for password in ("first", "second")], [401, 200])
        row.get_by_role("button", name="Delete").click()
        self.submit("Delete the user", name=user)
        row.wait_for(state="detached")
        self.assertEqual(self.status(user, "second"), 401)
        self.assertEqual(self.visitor.complaints, [])

    def test_acls_are_added_and_removed(self) -> None:
        rows = self.page.locator("tr", has_text="eve,bob")
        self.page.goto(f"{self.url}/acls")
        self.page.get_by_role("button", name="New ACL").click()
        self.dialog.get_by_label("Permission").select_option("deny")
        self.dialog.get_by_label("Write").check()
        self.submit("Add", user="eve,bob", name="salaries,payments")
        self.assertIn("salaries,payments", self.visitor.text("dialog .refusal"))
        self.dialog.get_by_label("Resource type").select_option("group")
        self.dialog.get_by_label("Match").select_option("prefixed")
        for operation in ("Read", "Delete"):
            self.dialog.get_by_label(operation).check()
        self.submit("Add", **{"name": HOSTILE, "from": "192.0.2.0/24"})
        self.assertIn("one name, not a list", self.visitor.text("dialog [role=status]"))
        self.submit("Close")
        rows.filter(has_text="deny Delete").get_by_role("button", name="Remove").click()
        self.assertIn("more access", self.visitor.text("dialog .warning"))
        self.submit("Remove")
        self.visitor.wait_until(lambda: rows.count() == 1, "one ACL is left")
        self.assertIn(f"eve,bob deny Read group prefix {HOSTILE} from host 192.0.2.0/24", " ".join(rows.inner_text().split()))


if __name__ == "__main__":
    unittest.main()
