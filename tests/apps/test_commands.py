"""The commands of the app server, its keys, its schemas, and the ACLs of its user."""

import json
import subprocess
import urllib.request

from deploy.tools import run
from launcher import floe_binary
from launcher.cluster import until

from apps.servers import LIMIT_S, TOPIC, Backend, bearer, grant
from apps.wire import WireTest, request

SCHEMA = {"type": "record", "name": "Position", "fields": [{"name": "lat", "type": "double"}]}


def failure_of(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False, timeout=LIMIT_S)
    assert done.returncode != 0, f"{command} succeeded"
    return done.stderr


class Commands(WireTest):
    def test_init_keeps_existing_keys_private_and_unchanged(self) -> None:
        self.assertEqual((self.directory / "signing.pem").stat().st_mode & 0o777, 0o600)
        self.assertIn("signing.pem already exists", failure_of(floe_binary(), "apps", "init", "--config", self.directory / "other.toml"))

    def test_check_names_each_problem(self) -> None:
        check = self.cluster.command("apps", "serve", "--check", "--config", self.directory / "apps.toml")
        self.cluster.run("topic", "create", "plain")
        run(*check, f"--set=topics.{TOPIC}={{}}")

        unindexed = subprocess.run([*check, "--set=topics.plain={}"], capture_output=True, text=True, check=True, timeout=LIMIT_S)
        self.assertRegex(unindexed.stderr, "warning: 'plain' .*key.index.enable=true")

        [usable] = json.loads((self.directory / "keys.json").read_text())["keys"]
        (self.directory / "mixed.json").write_text(json.dumps({"keys": [usable, usable | {"kid": "long", "alg": "ES512"}]}))
        mixed = subprocess.run([*check, "--set=oauth.jwks_file=mixed.json"], capture_output=True, text=True, check=True, timeout=LIMIT_S)
        self.assertIn("warning: skipped 'long' (ES512)", mixed.stderr)

        for setting, problem in {
            "listen=0.0.0.0:1": "behind_proxy",
            "oauth.jwks_file=signing.pem": "not a JSON Web Key Set",
            "topics.absent={}": "'absent' cannot be used",
            f"topics.{TOPIC}.subject=absent": "subject 'absent'",
        }.items():
            self.assertIn(problem, failure_of(*check, "--set", setting))
        self.assertEqual(self.cluster.ask("topic", "describe", "plain")["partitions"][0]["high_watermark"], 0)

    def test_a_stopping_server_ends_its_streams(self) -> None:
        self.server = self.serve()
        ready = [floe_binary(), "apps", "ready", "--config", self.directory / "apps.toml", f"--set=private_listen=127.0.0.1:{self.server.port + 1}"]
        run(*ready)
        stream = self.watch(self.key)
        stream.event()

        self.assertEqual(self.server.stop(), 0)
        self.assertEqual(stream.event()["code"], "stopping")
        self.assertIn("not ready", failure_of(*ready))

    def test_removing_a_key_ends_only_its_tokens_and_streams(self) -> None:
        successor = Backend(self.directory / "next")
        old, new = [json.loads((self.directory / name).read_text())["keys"] for name in ("keys.json", "next/keys.json")]
        keys = self.directory / "rotating.json"
        keys.write_text(json.dumps({"keys": old + new}))
        self.server = self.serve(f"oauth.jwks_file={keys}", prefix=("env", "FLOE_LOG=debug"))

        tokens = [backend.token(grant(self.key, "read", "write")) for backend in (self.backend, successor)]
        streams = [self.watch(self.key, token=token) for token in tokens]
        self.assertEqual([stream.event()["event"] for stream in streams], ["deleted"] * 2)

        keys.write_text(json.dumps({"keys": new}))
        self.assertIn("key has been removed", streams[0].event()["reason"])
        self.assertEqual([self.post(self.key, "moved", token=token).verdict for token in tokens], ["401 token_invalid", "200"])
        self.assertEqual(streams[1].event()["value"], "moved")
        self.assertFalse(any(secret in self.server.log.read_text() for secret in (*tokens, self.key)))

    def test_rotation_accepts_both_keys_until_the_old_one_is_retired(self) -> None:
        directory = self.directory / "rotated"
        old = Backend(directory).token(grant(self.key, "write"))
        self.server = self.serve(f"oauth.jwks_file={directory}/keys.json")
        config = ("--config", directory / "apps.toml")
        rotate = (floe_binary(), "apps", "rotate", *config)

        self.assertEqual(len(json.loads(run(*rotate, "-o", "json"))["key_ids"]), 2)
        self.assertEqual((directory / "signing.pem").stat().st_mode & 0o777, 0o600)
        new = run(floe_binary(), "apps", "token", *config, "--user", "ann", "--write", f"{TOPIC}/{self.key}").strip()
        self.assertEqual([self.post(self.key, 1, token=token).verdict for token in (new, old)], ["200", "200"])

        self.assertIn("is not the P-256 private key", failure_of(*rotate, "--retire", "--key", self.directory / "signing.pem"))
        run(*rotate, "--retire")
        until(lambda: self.post(self.key, 1, token=old).verdict == "401 token_invalid", "the old key is refused", LIMIT_S)
        self.assertEqual(self.post(self.key, 1, token=new).verdict, "200")

        for _ in range(7):
            run(*rotate)
        self.assertIn("already has 8 keys", failure_of(*rotate))

    def test_values_are_validated_encoded_and_decoded(self) -> None:
        (self.directory / "position.avsc").write_text(json.dumps(SCHEMA))
        self.cluster.run("schema", "add", "typed-value", self.directory / "position.avsc")
        self.cluster.run("topic", "create", "typed", "--set", "key.index.enable=true", "--set", "confluent.value.schema.validation=true")

        self.server = self.serve()
        self.assertIn("must name its subject", self.post("k", {"lat": 1}, "typed").body["error"])

        self.server = self.serve("topics.typed.subject=typed-value")
        run(*self.server.command, "--check")
        bodies = [{"key": f"k{number}", "value": {"lat": "north" if number % 2 else number}} for number in range(20)]
        posts = [self.open(request("POST /v1/topics/typed/records", self.token("typed"), body)) for body in bodies]
        self.assertEqual([wire.answer().verdict for wire in posts], ["200", "422 schema_mismatch"] * 10)

        stream = self.watch("k4", topic="typed")
        got = self.ask(request("GET /v1/topics/typed/latest?key=k4", self.token("typed")))
        texts = [stream.event()["value"], got.body["value"], self.cluster.run("get", "typed", "k4", "--decode")]
        self.assertEqual([json.loads(text) for text in texts], [{"lat": 4}] * 3)

        self.assertEqual(self.post("k4", None, "typed").verdict, "200")
        self.assertEqual(stream.event()["event"], "deleted")

    def test_a_topic_can_be_deleted_and_created_again(self) -> None:
        self.server = self.serve()
        for partitions in (1, 5):
            self.cluster.run("topic", "create", "again", "-p", partitions, "--set", "key.index.enable=true")
            until(lambda: self.post("k", 1, "again").verdict == "200", "the topic is written", LIMIT_S)
            stream = self.watch("k", topic="again")
            event = stream.change()
            self.assertEqual(event["offset"], 0)

            self.cluster.run("topic", "delete", "again")
            while "code" not in (event := stream.event()):
                pass
            self.assertEqual((event["event"], event["code"]), ("unavailable", "unknown_topic"))
            stream.close()
            self.assertEqual(self.post("k", 1, "again").verdict, "404 unknown_topic")

    def test_dev_runs_a_server_that_creates_no_topics(self) -> None:
        command = [floe_binary(), "dev", "--apps", "--nodes", "1", "--free-ports", "-o", "json"]
        dev = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.addCleanup(dev.terminate)
        assert dev.stdout
        addresses = json.loads(dev.stdout.readline())

        token = run(floe_binary(), "apps", "token", "--config", addresses["apps_config"], "--user", "ann", "--write", "t/a/b").strip()
        post = urllib.request.Request(f"{addresses['apps_url']}/v1/topics/t/records", b'{"key":"a/b","value":1}', bearer(token))
        with self.assertRaisesRegex(OSError, "404"):
            urllib.request.urlopen(post, timeout=LIMIT_S)

        run(floe_binary(), "topic", "create", "t", "--server", addresses["server"])
        with urllib.request.urlopen(post, timeout=LIMIT_S) as response:
            self.assertEqual(json.load(response)["records"][0]["status"], "written")


class Acls(WireTest):
    def test_the_acls_of_the_server_bound_all_tokens(self) -> None:
        password = self.directory / "password"
        password.write_text("a password for this test")
        local = ("--local", self.cluster.data_directory(1))
        run(floe_binary(), "user", "create", "admin", "--superuser", "--new-password-file", password, *local)
        run(floe_binary(), "user", "create", "live", "--new-password-file", password, *local)

        acl = ("--allow", "live", "--topic", TOPIC, *local, "--operation")
        run(floe_binary(), "acl", "add", *acl, "read")
        self.cluster.run("access", "close", "--yes", "--user", "admin", "--password-file", password)

        self.cluster.client_options = ["--user", "live", "--password-file", str(password)]
        self.server = self.serve(f"topics.{TOPIC}={{}}")
        self.assertIn("cannot be written", failure_of(*self.server.command, "--check"))
        self.assertEqual(self.post(self.key, 1).verdict, "403 server_denied")

        run(floe_binary(), "acl", "add", *acl, "write")
        run(*self.server.command, "--check")
        self.assertEqual(self.post(self.key, 1).verdict, "200")

        stream = self.watch(self.key)
        self.assertEqual(stream.event()["value"], "1")
        run(floe_binary(), "acl", "remove", *acl, "read")
        self.assertEqual(stream.event()["code"], "server_denied")

        self.assertEqual(self.post(self.key, 2).verdict, "200")
        run(floe_binary(), "acl", "add", *acl, "read")
        self.assertEqual(stream.event()["value"], "2")
        self.assertEqual(stream.event()["partitions"], [])
