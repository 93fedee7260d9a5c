"""A mirror needs only the documented permissions at a secured Kafka, and explains what is wrong before it creates anything."""

# mypy: disable-error-code="import-not-found"

import json
import shutil
from collections.abc import Sequence

from deploy.tools import run

from .broker import PASSWORD, RENAMED, SECURE, USERS
from .case import BATCH_MIB, KafkaTest
from .sites import Acl, eventually, numbered


def documented(user: str, prefix: str) -> dict[str, Acl]:
    """Returns the permissions that docs/mirroring.md demands."""
    allowed = {"read": ("TOPIC", "READ"), "settings": ("TOPIC", "DESCRIBE_CONFIGS"), "groups": ("GROUP", "DESCRIBE")}
    acls = {name: (kind, prefix, "PREFIXED", f"User:{user}", "*", operation, "ALLOW") for name, (kind, operation) in allowed.items()}
    return {**acls, "cluster": ("BROKER", "kafka-cluster", "LITERAL", f"User:{user}", "*", "DESCRIBE", "ALLOW")}


class Security(KafkaTest):
    is_secured = True

    def grant(self, acls: Sequence[Acl]) -> None:
        self.kafka.add_acls(acls)
        self.addCleanup(lambda: self.kafka.remove_acls(acls))

    def define_secure(self, user: str, password: str = PASSWORD, ca: str = "ca.pem") -> None:
        shutil.copy(self.broker.ca, self.floe.sources)
        (self.floe.sources / "old.password").write_text(password + "\n")
        self.floe.define("old", SECURE, ca=ca, mechanism=USERS[user], user=user, password_file="old.password")

    def assert_nothing_created(self) -> None:
        self.assertEqual(self.floe.ask("mirror", "status"), [])
        self.assertEqual([name for name in self.floe.site.topics() if not name.startswith("__")], [])
        self.assertEqual(self.floe.site.acls(), set())

    def assert_add_names(self, cause: str, topics: str, groups: str = "absent") -> None:
        output = self.refusal(self.floe, "mirror", "add", "old", "--topics", topics, "--groups", groups)
        print(f"\n  {output.strip()}", end=" ", flush=True)
        self.assertRegex(output, cause)
        self.assertNotIn(PASSWORD, output)
        self.assert_nothing_created()

    def test_a_migration_needs_only_the_documented_permissions(self) -> None:
        topic, group = "secure-orders", "secure-billing"
        self.grant(list(documented("mirror", "secure-").values()))
        self.define_secure("mirror")
        self.kafka.create(topic, 3)
        for outcome in (None, "abort", "commit"):
            self.kafka.write(topic, numbered(str(outcome), 90), outcome)
        self.kafka.commit(group, topic, 7)
        checked = self.floe.attempt("mirror", "check", "old", "--groups", "secure-*")
        self.assertEqual(checked.returncode, 0, checked.stdout + checked.stderr)
        self.assertIn("TLS, SCRAM-SHA-512", checked.stderr)
        self.floe.run("mirror", "add", "old", "--topics", "*", "--groups", "secure-*")
        self.assert_copied(topic)
        self.floe.run("mirror", "verify", "old", "--all")
        # Kafka ends each SASL session after 5 s, which is less than the promotion's default idle time.
        self.kafka.write(topic, numbered("later", 90))
        self.floe.run("mirror", "wait", "old", "--group", group)
        self.assertEqual(self.floe.site.committed(group), dict.fromkeys(range(3), 7))
        self.floe.run("mirror", "promote", "old", "--all")
        self.assert_same(self.floe.site.records(topic), self.kafka.records(topic), topic)
        self.assertEqual(self.floe.ask("mirror", "status", "old")["problems"], [])
        self.assertEqual(list(self.floe.mirrored()), [topic])
        # Kafka logs every request that it denies.
        self.assertEqual([line for line in self.broker.log.read_text().splitlines() if "User:mirror is Denied" in line][:3], [])

    def test_add_names_a_wrong_password_ca_or_host(self) -> None:
        topic = "wrong-orders"
        self.grant(list(documented("partial", "wrong-").values()))
        self.kafka.create(topic)
        with self.subTest("password"):
            self.define_secure("partial", password="another password")
            self.assert_add_names("refused the login.*password", topic)
        with self.subTest("CA"):
            run(self.floe.binary, "cert", "ca", "--name", "Another", "--dir", self.floe.sources / "other")
            self.define_secure("partial", ca="other/ca.pem")
            self.assert_add_names("certificate is not signed", topic)
        with self.subTest("no TLS"):
            self.floe.define("old", SECURE)
            self.assert_add_names("TLS", topic)
        with self.subTest("no login"):
            self.floe.define("old", SECURE, ca="ca.pem")
            self.assert_add_names("(?i)authentication", topic)
        with self.subTest("advertised host"):
            self.floe.define("old", RENAMED)
            self.assert_add_names("(?s)localhost.*allowed_hosts", topic)
        self.define_secure("partial")
        self.floe.run("mirror", "add", "old", "--topics", topic, "--groups", "wrong-*")
        self.assert_copied(topic)

    def test_add_names_a_missing_permission(self) -> None:
        topic, acls = "denied-orders", documented("partial", "denied-")
        acls["describe"] = ("TOPIC", topic, "LITERAL", "User:partial", "*", "DESCRIBE", "ALLOW")
        self.kafka.create(topic)
        self.define_secure("partial")
        for granted, cause in ((("groups", "cluster"), "(?i)describe"), (("describe", "settings", "groups", "cluster"), "Read"), (("read", "groups", "cluster"), "DescribeConfigs")):
            with self.subTest(cause):
                self.kafka.add_acls([acls[name] for name in granted])
                try:
                    self.assert_add_names(cause, topic)
                finally:
                    self.kafka.remove_acls([acls[name] for name in granted])

    def test_add_names_a_group_that_it_may_not_describe(self) -> None:
        """Kafka lists all groups to a user who may describe the cluster. A promotion would fail on their offsets."""
        topic, group = "listed-orders", "hidden-billing"
        self.grant(list(documented("partial", "listed-").values()))
        self.kafka.create(topic)
        self.kafka.commit(group, topic, 0)
        self.define_secure("partial")
        self.assert_add_names(f"Describe on the group.*{group}", topic, "hidden-*")

    def test_acls_are_copied_on_request(self) -> None:
        self.grant(list(documented("mirror", "acls-").values()))
        self.grant([("TRANSACTIONAL_ID", "till", "LITERAL", "User:billing", "*", "WRITE", "ALLOW"), ("TOPIC", "salaries", "LITERAL", "User:billing", "127.0.0.1", "ALL", "DENY")])
        self.define_secure("mirror")
        self.assertEqual(len(self.floe.ask("mirror", "acls", "old")), 6)
        self.assert_nothing_created()
        refused = [("TOPIC", "orders", "LITERAL", "User:ANONYMOUS", "*", "READ", "DENY")]
        self.kafka.add_acls(refused)
        try:
            # A closed cluster has no anonymous clients, so this ACL holds up no other.
            applied = self.floe.attempt("mirror", "acls", "old", "--apply")
            self.assertEqual(applied.returncode, 0, applied.stderr)
            self.assertIn("ANONYMOUS", applied.stderr)
            self.assertIn("floe-mirror-placeholder", applied.stderr)
        finally:
            self.kafka.remove_acls(refused)
        self.floe.run("mirror", "acls", "old", "--apply")
        eventually(lambda: self.floe.site.acls() == self.kafka.acls(), "both sides have the same ACLs")
        self.assertEqual(self.floe.ask("mirror", "acls", "old"), [])

    def test_check_lists_what_would_break_and_changes_nothing(self) -> None:
        self.kafka.create("check-plain", 2)
        # The time is estimated only from a sample of several megabytes.
        self.kafka.write("check-plain", [bytes(1000)] * 8000)
        self.kafka.create("check-setting", 1, {"unclean.leader.election.enable": "true"})
        self.kafka.create("check-large")
        self.write_oversized("check-large")
        self.grant([("TOPIC", "check-plain", "LITERAL", "User:ANONYMOUS", "*", "READ", "DENY")])
        before = self.kafka.topics().keys(), self.kafka.acls()

        command = ("mirror", "check", "old", "--topics", "check-*", "--groups", "check-*")
        text = self.refusal(self.floe, *command)
        print(f"\n{text}", end="", flush=True)
        self.assertRegex(text, "(?s)their replicas need .* free.*the copy takes about")
        found = json.loads(self.floe.attempt(*command, "-o", "json").stdout)
        batches = f"(?s)'check-large' allows batches.*check-large/0: the batch at offset 0 exceeds {BATCH_MIB} MiB"
        for kind, words in (("setting", "unclean.leader.election.enable"), ("batch", batches), ("acl", "ANONYMOUS")):
            with self.subTest(kind):
                self.assertRegex("\n".join(sorted((problem["text"] for problem in found["problems"] if problem["kind"] == kind), reverse=True)), words)
        stored = sum(file.stat().st_size for file in self.broker.directory.glob("data/check-*/*.log"))
        self.assertEqual(found["size_bytes"], stored)
        self.assertGreaterEqual(found["needed_bytes"], 3 * stored)
        self.assertGreater(found["estimated_copy_ms"], 0)
        self.assert_nothing_created()
        self.assertEqual((self.kafka.topics().keys(), self.kafka.acls()), before)
