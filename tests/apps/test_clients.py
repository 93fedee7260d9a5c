"""curl, httpx-sse and Node.js against app servers, with tokens of PyJWT and jose."""

# mypy: disable-error-code="import-not-found"

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx
from confluent_kafka import Consumer, TopicPartition
from deploy.tools import run
from httpx_sse import connect_sse
from launcher.cluster import until

from .nginx import nginx
from .servers import LIMIT_S, TOPIC, AppServer, AppsTest, bearer, grant, javascript_project

FORGERIES = [f'x{end}{end}event: end{end}data: {{"code":"forged"}}{end}id: 1{end}{end}' for end in ("\n", "\r", "\r\n", "\u2028", "\x85", "\0")]


class Curl(AppsTest):
    def check_commands(self, url: str) -> None:
        token = self.backend.token(grant(self.key, "read", "write"))
        curl = ["curl", "-sSN", "--max-time", str(LIMIT_S), "--cacert", f"{self.directory}/live-ca.pem", "-H", f"Authorization: Bearer {token}"]

        watch = self.enterContext(subprocess.Popen([*curl, f"{url}/v1/watch?key={TOPIC}/{self.key}"], stdout=subprocess.PIPE, text=True))
        self.addCleanup(watch.kill)
        assert watch.stdout
        events = (json.loads(line.removeprefix("data:")) for line in watch.stdout if self.key in line)
        self.assertEqual(next(events), {"topic": TOPIC, "key": self.key})

        for value in ("one", "two", "three"):
            [written] = json.loads(run(*curl, "-d", json.dumps({"key": self.key, "value": value}), f"{url}/v1/topics/{TOPIC}/records"))["records"]
            latest = json.loads(run(*curl, f"{url}/v1/topics/{TOPIC}/latest?key={self.key}"))
            self.assertEqual((latest["value"], latest["offset"]), (value, written["offset"]))
            self.assertEqual(next(events)["value"], value)

        self.assertEqual(json.loads(run(*curl, f"{url}/v1/watch?key={TOPIC}/{self.key}0"))["code"], "denied")

    def test_over_tls(self) -> None:
        self.check_commands(self.serve(tls=True).url)

    def test_behind_nginx(self) -> None:
        self.check_commands(self.enterContext(nginx(self.directory, self.serve("behind_proxy=true"), self.serve("behind_proxy=true"))))

        for server in self.servers:
            self.assertGreater(server.requests("write") + server.requests("get"), 0)


class Python(AppsTest):
    def setUp(self) -> None:
        super().setUp()
        self.http = self.enterContext(httpx.Client(timeout=LIMIT_S))

    def post(self, server: AppServer, key: str, value: object) -> Any:
        token = self.backend.token(grant(key, "write"), sub="courier-42")
        response = self.http.post(f"{server.url}/v1/topics/{TOPIC}/records", json={"key": key, "value": value}, headers=bearer(token))
        self.assertEqual(response.status_code, 200, response.text)
        return response.json()["records"][0]

    @contextmanager
    def watch(self, server: AppServer, key: str, lifetime_s: int = LIMIT_S) -> Iterator[Iterator[Any]]:
        token = self.backend.token(grant(key, "read"), lifetime_s=lifetime_s)
        with connect_sse(self.http, "GET", f"{server.url}/v1/watch", params={"key": f"{TOPIC}/{key}"}, headers=bearer(token)) as source:
            yield ({"event": event.event, **event.json()} for event in source.iter_sse() if event.data and event.event != "ping")

    def waiting_watches(self) -> float:
        [count] = re.findall(r'used\w*\{[^}]*"waiting_watches"[^}]*\} (\S+)', self.cluster.http(1, "metrics").decode())
        return float(count)

    def test_a_client_alternates_between_two_servers(self) -> None:
        servers = [self.serve(), self.serve()]

        for number in range(6):
            self.post(servers[0], self.key, number)
            with self.watch(servers[1], self.key) as events:
                self.assertEqual(next(events)["value"], str(number))
            servers.reverse()

    def test_no_key_or_value_forges_an_event(self) -> None:
        server = self.serve()

        for text in FORGERIES:
            with self.subTest(text), self.watch(server, text) as events:
                self.assertEqual(next(events), {"event": "deleted", "topic": TOPIC, "key": text})

                for value in (text, "the next event"):
                    self.post(server, text, value)
                    event = next(events)
                    self.assertEqual((event["event"], event["key"], event["value"]), ("record", text, value))

    def test_a_stream_ends_with_its_token(self) -> None:
        with self.watch(self.serve(), self.key, lifetime_s=4) as events:
            self.assertEqual([(event["event"], event.get("code")) for event in events], [("deleted", None), ("end", "token_expired")])

    def test_reconnects_leak_no_watch(self) -> None:
        server = self.serve()

        for number in range(50):
            with self.watch(server, f"{self.key}-{number % 10}") as events:
                next(events)
                if number == 0:
                    until(lambda: self.waiting_watches() > 0, "the node has a watch", LIMIT_S)

        until(lambda: server.used("streams") == server.used("watched_keys") == 0, "the server has no stream", LIMIT_S)
        until(lambda: self.waiting_watches() == 0, "the node has no watch", LIMIT_S)

    def test_a_kafka_consumer_reads_the_record_and_its_user(self) -> None:
        written = self.post(self.serve(), self.key, {"lat": 60.17})

        consumer = Consumer({"bootstrap.servers": self.cluster.address(1, "kafka"), "group.id": "history"})
        self.addCleanup(consumer.close)
        consumer.assign([TopicPartition(TOPIC, written["partition"], written["offset"])])

        message = consumer.poll(LIMIT_S)
        self.assertEqual((message.key().decode(), json.loads(message.value())), (self.key, {"lat": 60.17}))
        self.assertEqual(message.headers(), [("floe.app.user", b"courier-42")])


class JavaScript(AppsTest):
    """Runs the files of the folder `javascript` beside the floe.js that the server delivers."""

    def setUp(self) -> None:
        super().setUp()
        server = self.serve()
        self.url = server.url
        self.project = javascript_project(server)

    def check_tests(self, file: str) -> None:
        output = run("node", "--test-reporter=tap", self.project / file, self.url, self.directory / "signing.pem")
        self.assertRegex(output, r"# pass [1-9]\d*\n# fail 0")

    def test_jose_eventsource_and_floe_js(self) -> None:
        self.check_tests("server.test.js")

    def test_floe_js_on_a_bad_network(self) -> None:
        self.check_tests("network.test.js")

    def test_tracks_on_a_bad_network(self) -> None:
        self.check_tests("track.test.js")

    def test_typescript_accepts_right_calls_and_rejects_wrong_ones(self) -> None:
        options = ["--strict", "--noEmit", "--module", "nodenext", "--target", "es2022"]
        self.assertEqual(run(self.project / "node_modules/.bin/tsc", *options, self.project / "usage.ts"), "")
