"""Queues and schemas follow to a standby, as docs/mirroring.md#what-a-standby-has describes it."""

# mypy: disable-error-code="import-not-found"

import base64
import json
import shutil
import ssl
import subprocess
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from deploy import page
from deploy.tools import run
from launcher import floe_binary

from .broker import PASSWORD, PLAIN, SECURE, SMALL_JVM, USERS, java
from .case import FloeTest, KafkaTest
from .install import KAFKA
from .nodes import Floe
from .sites import LIMIT_S, Acl, eventually, numbered


def record(name: str, field: str) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": field, "type": "int"}]})


def problems(floe: Floe) -> str:
    return "\n".join(floe.ask("mirror", "status", "old")["problems"])


def schema_ids(floe: Floe) -> set[int]:
    return {version["id"] for version in json.loads(floe.run("schema", "export"))}


class HostedRegistry(ThreadingHTTPServer):
    """A model of a hosted Confluent registry: it requires TLS and a login, and its ids start at 100,001."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        super().__init__(("127.0.0.1", 0), RegistryHandler)
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.documents: dict[str, Any] = {"/subjects": [], "/config": {"compatibilityLevel": "FULL"}}
        self.requests: list[str] = []
        self.last_id = 100_000

    def add(self, subject: str, **fields: object) -> int:
        self.last_id += 1
        path = f"/subjects/{subject}/versions"
        number = len(self.documents.setdefault(path, [])) + 1
        schema = record("R", f"f{self.last_id}")

        self.documents[f"{path}/{number}"] = {"subject": subject, "version": number, "id": self.last_id, "schema": schema, **fields}
        self.documents[path].append(number)
        self.documents["/subjects"] = sorted({*self.documents["/subjects"], subject})
        self.documents[f"/schemas/ids/{self.last_id}/subjects"] = [subject]
        return self.last_id


class RegistryHandler(BaseHTTPRequestHandler):
    server: HostedRegistry
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        self.server.requests.append(path)

        status, document = 200, self.server.documents.get(path)
        if self.headers["Authorization"] != "Basic " + base64.b64encode(f"key:{PASSWORD}".encode()).decode():
            status, document = 401, {"error_code": 401, "message": "Unauthorized"}
        elif document is None:
            status, document = 404, {"error_code": 40401, "message": "Not found"}

        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class SingleNodes(FloeTest):
    def start_node(self, name: str, is_secured: bool = False) -> Floe:
        floe = Floe(self.directory / name, "storage.journal_size=256 MiB")
        self.addCleanup(floe.end)
        # The cluster has no node 2, so its ports are free.
        floe.settings.append(f"listeners.schemas={floe.address(2, 'http')}")
        if is_secured:
            secured = page.secured_cluster(floe.directory, [1])
            (floe.directory / "password").chmod(0o600)
            floe.settings += [*secured.settings, "cluster.name=drill"]
            floe.client_options = secured.client_options

        floe.start(1, seeds=[1])
        eventually(lambda: floe.try_ask("topic", "list") is not None, "the node serves its user")
        return floe

    def register(self, floe: Floe, subject: str, schema: str) -> None:
        file = self.directory / "schema.avsc"
        file.write_text(schema)
        floe.run("schema", "add", subject, file)


class ClosedSource(SingleNodes):
    def test_the_standby_gets_what_its_user_may_read_and_reveals_no_more(self) -> None:
        old, new = self.start_node("old", is_secured=True), self.start_node("new")
        ca, password = str(old.directory / "ca.pem"), str(old.directory / "password")
        for user in ("mirror", "owner"):
            old.run("user", "create", user, "--new-password-file", password)
        old.run("acl", "add", "--allow", "mirror", "--operation", "read,describe-configs", "--topic", "*")
        old.run("acl", "add", "--allow", "mirror", "--operation", "describe", "--group", "*", "--cluster")
        old.run("acl", "add", "--allow", "owner", "--operation", "all", "--group", "mailer", "--topic", "jobs", "--topic", "dlq.mailer")
        for topic in ("jobs", "salaries"):
            old.run("topic", "create", topic, "-p", 1)
        self.register(old, "jobs-value", record("Job", "number"))
        run(old.binary, "queue", "create", "mailer", "--topic", "jobs", "--server", old.address(1), "--ca", ca, "--user", "owner", "--password-file", password)

        login = {"ca": ca, "user": "mirror", "password_file": password}
        registry_login = {f"registry_{key}": value for key, value in login.items()}
        new.define("old", old.address(1, "kafka"), mechanism="SCRAM-SHA-512", registry=f"https://{old.address(2, 'http')}", **login, **registry_login)
        new.run("mirror", "add", "old", "--topics", "*")
        eventually(lambda: "follows without its settings" in problems(new), "the status names the settings")
        eventually(lambda: schema_ids(new) == {1}, "the schema is copied")

        def described() -> str:
            return new.run("queue", "describe", "mailer")

        old.run("acl", "add", "--allow", "mirror", "--operation", "describe-configs", "--group", "*")
        eventually(lambda: "dlq.mailer" in described() and not problems(new), "the settings are copied")
        self.assertRegex(described(), r"copy.record.enable\W+true")

        old.run("queue", "alter", "mailer", "--topic", "salaries")
        eventually(lambda: "the source's ACLs overrule it" in problems(new), "the status names the dead letters")
        self.assertIn("salaries", described())
        self.assertNotRegex(described(), r"copy.record.enable\W+true")


class Schemas(SingleNodes):
    def setUp(self) -> None:
        super().setUp()
        self.old, self.new = self.start_node("old"), self.start_node("new")
        self.bootstrap = self.old.address(1, "kafka")
        self.old.run("topic", "create", "payments", "-p", 1)

    def test_records_decode_with_their_own_schema_after_a_failover(self) -> None:
        old, new = self.old, self.new
        self.register(old, "payments-value", record("Payment", "paid"))
        subprocess.run(old.command("produce", "payments", "--schema", "payments-value"), input=b'{"paid":70}', check=True, timeout=LIMIT_S)
        new.define("old", self.bootstrap)
        new.run("mirror", "add", "old", "--topics", "*")
        self.assertIn("names no registry", new.run("mirror", "status", "old", "-o", "json"))
        self.assertEqual(problems(new), "")

        new.define("old", self.bootstrap, registry=f"http://{old.address(2, 'http')}")
        eventually(lambda: schema_ids(new) == {1}, "the schema is copied")
        new.await_state("following", "payments")
        old.kill(1)
        new.run("mirror", "failover", "old", "--all", "--accept-loss")

        self.register(new, "refunds-value", record("Refund", "refunded"))
        self.assertGreater(max(schema_ids(new)), 100_000_000)
        self.assertIn('{"paid":70}', new.run("consume", "payments", "--decode", "-n", 1))

    def start_registry(self) -> HostedRegistry:
        directory = self.new.sources
        run(floe_binary(), "cert", "ca", "--dir", directory)
        run(floe_binary(), "cert", "node", "--id", 1, "--cluster", "registry", "--host", "127.0.0.1", "--dir", directory)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "node-1.pem", directory / "node-1.key")

        registry = self.enterContext(HostedRegistry(tls))
        threading.Thread(target=registry.serve_forever).start()
        self.addCleanup(registry.shutdown)
        return registry

    def test_a_large_registry_follows_with_few_requests(self) -> None:
        new, registry = self.new, self.start_registry()
        ids = {registry.add(f"s{number:03}") for number in range(100)}
        contract = registry.add("contract", ruleSet={"domainRules": [{"type": "ENCRYPT"}]})
        password = new.sources / "password"
        password.write_text("wrong")
        url = f"https://127.0.0.1:{registry.server_port}"
        new.define("old", self.bootstrap, registry=url, registry_ca="ca.pem", registry_user="key", registry_password_file="password")

        self.assertIn("401", self.refusal(new, "mirror", "check", "old"))
        new.run("mirror", "add", "old", "--topics", "*")
        eventually(lambda: "401" in problems(new), "the status names the login")
        password.write_text(PASSWORD)
        eventually(lambda: schema_ids(new) == ids, "the schemas are copied")
        eventually(lambda: "data contracts" in problems(new), "the status names the contract")

        # This subject was read last, so only its id can reveal the new version soon.
        registry.requests.clear()
        newest = registry.add("s099")
        eventually(lambda: newest in schema_ids(new), "the new version is copied")
        self.assertNotIn("/subjects/s098/versions", registry.requests)

        self.assertIn("schemas are missing", self.refusal(new, "mirror", "promote", "old", "--all"))
        registry.documents["/subjects"].remove("contract")
        del registry.documents[f"/schemas/ids/{contract}/subjects"]
        eventually(lambda: not problems(new), "no schema is missing")

        newest = registry.add("s099")
        new.run("mirror", "promote", "old", "--all", "--idle", "100ms")
        self.assertIn(newest, schema_ids(new))


@unittest.skipIf(KAFKA < (4, 1), "this Kafka has no share groups")
class ShareGroups(KafkaTest):
    def grant(self, *acls: Acl) -> None:
        self.kafka.add_acls(acls)
        self.addCleanup(self.kafka.remove_acls, acls)

    def tool(self, name: str, *arguments: object) -> None:
        run(*java(SMALL_JVM, name, "--bootstrap-server", PLAIN, *arguments))

    def test_a_share_group_follows_with_the_acls_of_a_consumer_group(self) -> None:
        topic, group, floe = "queue-jobs", "queue-workers", self.floe
        self.kafka.create(topic)
        self.kafka.write(topic, numbered("done", 5))
        settings = "share.auto.offset.reset=earliest,share.record.lock.duration.ms=23456"
        self.tool("org.apache.kafka.tools.ConfigCommand", "--alter", "--entity-type", "groups", "--entity-name", group, "--add-config", settings)
        worker = ("org.apache.kafka.tools.consumer.ConsoleShareConsumer", "--topic", topic, "--group", group, "--max-messages", 5)
        self.tool(*worker)

        def acl(resource: str, operation: str) -> Acl:
            return (resource, "queue-", "PREFIXED", "User:partial", "*", operation, "ALLOW")

        def described() -> str:
            return json.dumps(floe.try_ask("queue", "describe", group))

        self.grant(acl("TOPIC", "READ"), acl("TOPIC", "DESCRIBE_CONFIGS"), acl("GROUP", "DESCRIBE"))
        shutil.copy(self.broker.ca, floe.sources)
        (floe.sources / "password").write_text(PASSWORD)
        floe.define("old", SECURE, ca="ca.pem", mechanism=USERS["partial"], user="partial", password_file="password")
        self.mirror("queue-")
        eventually(lambda: '"start_offset": 5' in described(), "the drained queue is at its end")
        eventually(lambda: "DescribeConfigs on the group" in problems(floe), "the status names the settings")
        self.assertIn("would discard failed jobs", self.refusal(floe, "mirror", "wait", "old", "--group", group))

        self.grant(acl("GROUP", "DESCRIBE_CONFIGS"))
        eventually(lambda: "23456" in described() and "the queue" not in problems(floe), "the settings are copied")

        self.kafka.write(topic, numbered("later", 5))
        self.tool(*worker)
        self.kafka.write(topic, numbered("open", 15))
        floe.run("mirror", "wait", "old", "--group", group)
        self.assertIn(floe.ask("queue", "describe", group)["partitions"][0]["start_offset"], range(5, 11))

        self.tool("org.apache.kafka.tools.consumer.group.ShareGroupCommand", "--delete", "--group", group)
        eventually(lambda: group not in floe.run("queue", "list"), "the queue is deleted")


class DeletedGroups(KafkaTest):
    def test_a_deleted_group_loses_its_copied_offsets(self) -> None:
        topic, group = "forgotten-orders", "forgotten-billing"
        self.kafka.create(topic)
        self.kafka.write(topic, numbered("order", 10))
        self.kafka.commit(group, topic, 5000)
        self.mirror("forgotten-")
        self.floe.run("mirror", "wait", "old", "--group", group)
        self.assertEqual(self.floe.site.committed(group), {0: 10})

        self.kafka.admin.delete_consumer_groups([group])[group].result(LIMIT_S)
        eventually(lambda: self.floe.site.committed(group) == {}, "the offsets are deleted")
