"""Obstacles show before anyone moves, and one of them does not block the rest."""

# mypy: disable-error-code="import-not-found"

import json
import shlex
import shutil
from typing import Any

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from deploy.page import PASSWORD as ADMIN_PASSWORD
from deploy.tools import run

from .broker import PASSWORD, SECURE, USERS
from .case import FloeTest, KafkaTest
from .install import KAFKA
from .nodes import Floe
from .sites import Acl, eventually, finish


def check(floe: Floe, patterns: str) -> Any:
    return json.loads(floe.attempt("mirror", "check", "old", "--topics", patterns, "--groups", patterns, "-o", "json").stdout)


def problems(report: Any, is_blocking: bool) -> str:
    return "\n".join(problem["text"] for problem in report["problems"] if problem["is_blocking"] == is_blocking)


def differences(floe: Floe) -> set[tuple[str, str]]:
    return {(row["user"], row["difference"]) for row in floe.ask("mirror", "acls", "old", "--all")}


def reading(principal: str, topic: str, permission: str = "ALLOW") -> Acl:
    return ("TOPIC", topic, "LITERAL", principal, "*", "READ", permission)


class Topics(KafkaTest):
    def test_a_selected_topic_is_copied_or_stops_the_promotion(self) -> None:
        floe, hidden = self.floe, "__beat.odd"
        limit = "message.timestamp.difference.max.ms" if KAFKA < (4, 0) else "message.timestamp.before.max.ms"
        self.kafka.create("orders.odd", 1, {"retention.bytes": "-2", limit: "600000"})
        for topic in ("tmp.odd", hidden):
            self.kafka.create(topic)
            self.kafka.write(topic, [b"espresso"])
        self.kafka.commit("billing.odd", "orders.odd", 5000)

        report = check(floe, "*.odd,!tmp*")
        self.assertEqual((report["topics"], problems(report, True)), (["orders.odd"], ""))
        self.assertRegex(problems(report, False), f"(?s)'{hidden}' is not copied.*billing.odd.*beyond the end")

        floe.run("mirror", "add", "old", "--topics", f"*.odd,!tmp*,{hidden}", "--groups", "*.odd,!billing*")
        self.assert_copied(hidden)
        settings = floe.site.configs("orders.odd")
        self.assertEqual((settings["retention.bytes"], settings["message.timestamp.before.max.ms"]), ("-1", "600000"))

        for site in (floe.site, self.kafka):
            site.create("both.odd")
        self.assertIn("'both.odd' is not copied", self.refusal(floe, "mirror", "verify", "old", "--all"))
        refusal = self.refusal(floe, "mirror", "promote", "old", "--all", "--idle", "1s")
        self.assertIn("'both.odd' is not copied", refusal)
        self.assertNotIn("move the producers now", refusal)

        floe.run("mirror", "add", "old", "--topics", "!both.odd")
        self.assertEqual(floe.ask("mirror", "promote", "old", "--all", "--idle", "1s")["promoted"], [hidden, "orders.odd"])
        self.assertEqual(floe.site.committed("billing.odd"), {})

        self.kafka.write(hidden, [b"forgotten"])
        floe.await_finding("mirror_stranded")
        self.assertIn("beyond the cutover: partition 0: 1-1", floe.attempt("mirror", "delete", "old").stderr)

    def test_a_backlog_hides_no_first_batch_and_invites_no_producer(self) -> None:
        self.kafka.create("backlog-visits", 4)
        self.kafka.write("backlog-visits", [bytes(10_000)] * 28_000)
        self.addCleanup(lambda: self.kafka.delete("backlog-visits"))
        self.kafka.create("backlog-accounts")
        self.write_oversized("backlog-accounts")
        self.kafka.set_config("backlog-accounts", "max.message.bytes", "1000000")

        report = check(self.floe, "backlog-*")
        self.assertIn("backlog-accounts/0: the batch at offset 0 exceeds", problems(report, True))
        self.assertIn("only the oldest records of backlog-visits/", "".join(report["unchecked"]))

        self.floe.run("mirror", "add", "old", "--topics", "backlog-visits", "--groups", "absent", "--rate", "100kB")
        refusal = self.refusal(self.floe, "mirror", "promote", "old", "--all", "--idle", "1s", "--within", "5s")
        self.assertRegex(refusal, "no promotion has begun.*is only at offset")
        self.assertNotIn("move the producers now", refusal)


class Access(KafkaTest):
    is_secured = True

    def restart_kafka(self, settings: str) -> None:
        with self.broker.stopped():
            self.broker.settings.write_text(settings)

    def test_an_unusable_denial_withholds_only_what_it_may_restrict(self) -> None:
        acls = [reading("User:ann", "news"), reading("User:4711", "news"), reading("User:bob", "pay")]
        acls += [reading("Role:interns", "pay", "DENY"), reading("User:ann", "ne*", "DENY")]
        self.kafka.add_acls(acls)
        self.addCleanup(lambda: self.kafka.remove_acls(acls))

        report = check(self.floe, "absent*")
        self.assertRegex(problems(report, True), "^the ACL that allows 'bob' Read on the topic 'pay' is withheld.*$")
        self.assertIn("numeric principals 4711", problems(report, False))
        self.assertEqual([shlex.split(line)[3] for line in report["commands"]["users"]], sorted(USERS))
        self.assertEqual([shlex.split(line)[3] for line in report["commands"]["principals"]], ["4711", "ann", "bob"])

        self.assertIn("withheld 1 ACL", self.refusal(self.floe, "mirror", "acls", "old", "--apply"))
        self.assertEqual(differences(self.floe), {("bob", "withheld")})
        self.assertEqual({row["user"] for row in self.floe.ask("acl", "list")}, {"ann", "4711", "floe-mirror-placeholder"})

    def test_check_finds_that_kafka_admits_users_without_an_acl(self) -> None:
        topic = "open-orders"
        self.kafka.create(topic)
        self.assertEqual(problems(check(self.floe, "open-*"), True), "")

        settings = self.broker.settings.read_text()
        self.addCleanup(self.restart_kafka, settings)
        self.restart_kafka(f"{settings}\nallow.everyone.if.no.acl.found=true\n")
        expected = f"allow.everyone.if.no.acl.found.*'{topic}'.*--without-rules allow"
        self.assertRegex(problems(check(self.floe, "open-*"), True), expected)

        # This user may not read the brokers' settings.
        acls = [("BROKER", "kafka-cluster", "LITERAL", "User:mirror", "*", "DESCRIBE", "ALLOW")]
        self.kafka.add_acls(acls)
        self.addCleanup(lambda: self.kafka.remove_acls(acls))
        shutil.copy(self.broker.ca, self.floe.sources)
        (self.floe.sources / "old.password").write_text(PASSWORD)
        self.floe.define("old", SECURE, ca="ca.pem", mechanism=USERS["mirror"], user="mirror", password_file="old.password")
        report = check(self.floe, "open-*")
        self.assertRegex(problems(report, True), expected)
        self.assertIn("quotas are not compared", "".join(report["unchecked"]))

        self.floe.run("access", "set", "--without-rules", "allow")
        self.assertEqual(problems(check(self.floe, "open-*"), True), "")


class Standby(FloeTest):
    is_secured = True

    def setUp(self) -> None:
        super().setUp()
        self.old, self.new = self.start_floe("old"), self.start_floe("new")

        shutil.copy(self.old.directory / "ca.pem", self.new.sources)
        (self.new.sources / "old.password").write_text(ADMIN_PASSWORD)
        self.new.define("old", self.old.bootstrap, ca="ca.pem", mechanism="SCRAM-SHA-512", user="admin", password_file="old.password")

    def await_problem(self, words: str) -> None:
        eventually(lambda: words in "".join(self.new.ask("mirror", "status", "old")["problems"]), f"the status says: {words}")

    def test_the_printed_commands_create_the_users_and_quotas(self) -> None:
        self.old.run("user", "create", "o'brien & $sons")
        self.old.run("quota", "set", "producer_byte_rate=1048576", "--for-user", "o'brien & $sons", "--for-client-id", "default")
        self.old.run("quota", "set", "connection_creation_rate=500", "--for-address", "default")
        self.new.run("quota", "set", "connection_creation_rate=900", "--for-address", "default")

        commands = check(self.new, "*")["commands"]
        self.assertEqual((len(commands["users"]), len(commands["quotas"])), (1, 2))
        for line in commands["users"] + commands["quotas"]:
            run("sh", "-c", shlex.quote(str(self.new.binary)) + line.removeprefix("floe"))

        self.assertEqual(self.new.ask("quota", "list"), self.old.ask("quota", "list"))
        self.assertEqual(check(self.new, "*")["commands"], {"users": [], "principals": [], "quotas": []})

    def test_a_revocation_is_reported_and_removes_only_a_copied_acl(self) -> None:
        old, new = self.old, self.new
        contractor, intern, auditor = (reading(f"User:{user}", "pay") for user in ("contractor", "intern", "auditor"))
        old.site.create("pay")
        old.site.add_acls([contractor, intern, auditor])
        new.site.add_acls([auditor])
        new.run("mirror", "acls", "old", "--apply")

        old.site.remove_acls([contractor, auditor])
        eventually(lambda: differences(new) == {("contractor", "revoked"), ("auditor", "local")}, "both directions are compared")
        self.assertEqual(new.ask("mirror", "acls", "old"), [])
        new.run("mirror", "acls", "old", "--apply")
        self.assertEqual({row["user"] for row in new.ask("acl", "list")}, {"intern", "auditor"})

        old.site.remove_acls([intern])
        new.run("mirror", "add", "old", "--topics", "*")
        revoked = "revoked the ACL that allows 'intern'"
        new.await_finding(revoked)
        old.end()
        self.await_problem("cannot reach")
        self.await_problem("only this cluster had some that allow 'auditor'")
        self.await_problem("the copied ACLs that allow 'intern' cannot be compared")
        self.assertRegex(self.refusal(new, "mirror", "failover", "old", "--all"), f"{revoked}.* acl remove")

    def test_validation_follows_once_the_registry_has_a_subject(self) -> None:
        old, new = self.old, self.new
        validation, dead_letters = "confluent.value.schema.validation", "errors.deadletterqueue.group.enable"
        old.site.create("orders", 1, {validation: "true"})
        old.site.create("failures", 1, {dead_letters: "true"})

        new.run("mirror", "add", "old", "--topics", "*")
        self.await_problem("registry has a subject")
        self.assertEqual((new.site.configs("orders")[validation], new.site.configs("failures")[dead_letters]), ("false", "true"))

        schema = self.directory / "order.avsc"
        schema.write_text('"string"')
        new.run("schema", "add", "orders-value", schema)
        eventually(lambda: new.site.configs("orders")[validation] == "true", "the validation follows")

        reset = ConfigEntry(validation, None, incremental_operation=AlterConfigOpType.DELETE)
        finish(old.site.admin.incremental_alter_configs([ConfigResource("topic", "orders", incremental_configs=[reset])]))
        new.run("mirror", "promote", "old", "--all", "--idle", "1s")
        self.assertEqual(new.site.configs("orders")[validation], "false")
