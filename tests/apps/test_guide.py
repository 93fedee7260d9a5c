"""Follows docs/live-tracking.md with its files and commands as they are printed. Only ports, node settings and the downloads differ."""

# mypy: disable-error-code="import-not-found"

import atexit
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

from browser.browser import Visitor, chromium
from confluent_kafka import Producer
from deploy.tools import run
from launcher import address, default_settings, floe_binary
from launcher.cluster import until

from .guide import blocks
from .servers import BASE_PORT, CACHE, LIMIT_S, ORIGIN, PAGE_PORT, is_served, keep_logs

APPS_PORT = BASE_PORT + 50
DEV_SETTINGS = " ".join(f"--set {setting}" for setting in default_settings(floe_binary()))
REPLACEMENTS = {
    "\nfloe dev\n": f"\nfloe dev --base-port {BASE_PORT} {DEV_SETTINGS}\n",
    "\nfloe apps serve\n": f"\nfloe apps serve --set listen=127.0.0.1:{APPS_PORT} --set private_listen=127.0.0.1:{APPS_PORT + 1}\n",
    "localhost:9092": address(BASE_PORT, 1, "kafka"),
    "9792": str(APPS_PORT),
    "8000": str(PAGE_PORT),
}
IVY_SETTINGS = f"""<ivysettings>
  <settings defaultResolver="maven"/>
  <resolvers><ibiblio name="maven" m2compatible="true" root="{(CACHE.parent / "m2").as_uri()}"/></resolvers>
</ivysettings>"""


def kill_group(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Guide(unittest.TestCase):
    def setUp(self) -> None:
        # After Ctrl-C, unittest skips the cleanups, and the servers' own sessions do not get the signal.
        atexit.register(self.doCleanups)

        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe-guide-")))
        self.addCleanup(keep_logs, self.directory, "Guide")
        (self.directory / "floe").symlink_to(floe_binary())

        page = blocks(REPLACEMENTS)
        self.commands = [block.text for block in page if block.language == "sh"]
        for block in page:
            if block.file:
                (self.directory / block.file).parent.mkdir(exist_ok=True)
                (self.directory / block.file).write_text(block.text)

        environment = dict.fromkeys(["HOME", "TMPDIR", "SPARK_CONF_DIR"], str(self.directory))
        environment |= {"PATH": f"{self.directory}:{os.environ['PATH']}", "FLOE_SERVER": address(BASE_PORT, 1, "client")}
        environment |= {"PIP_NO_INDEX": "1", "SPARK_LOCAL_IP": "127.0.0.1", "JAVA_HOME": os.environ["FLOE_APPS_SPARK_JAVA"]}
        self.shell = ["env", "-C", str(self.directory), *(f"{name}={value}" for name, value in environment.items()), "bash", "-euo", "pipefail", "-c"]

    def next_command(self, part: str) -> list[str]:
        self.assertIn(part, self.commands[0])
        return [*self.shell, self.commands.pop(0)]

    def start(self, part: str) -> Path:
        """Runs the next command as if in its own terminal. Returns the file with its output."""
        output = self.directory / f"{part.split()[-1]}.log"
        with output.open("wb") as log:
            process = subprocess.Popen(self.next_command(part), stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

        self.addCleanup(kill_group, process)
        return output

    def test_the_whole_story(self) -> None:
        self.start_servers()
        self.deliver_in_browsers()

        post = self.next_command("/records")
        self.assertIn('"written"', run(*post))
        stream = self.start("curl")
        until(lambda: "60.1699" in stream.read_text(), "curl prints the position")

        notifications = self.start("floe queue work")
        until(lambda: "delivery-17: your courier has arrived (courier-42/arrival-17)" in notifications.read_text(), "the notification is sent")

        self.check_history(post)
        self.assertEqual(self.commands, [])

    def start_servers(self) -> None:
        run(*self.next_command("pip install"))
        self.start("floe dev")
        until(lambda: is_served(f"http://{address(BASE_PORT, 1, 'http')}/readyz"), "the cluster is ready")

        run(*self.next_command("floe apps init"))
        self.start("floe apps serve")
        self.start("backend.py")
        until(lambda: is_served(f"http://127.0.0.1:{APPS_PORT + 1}/readyz") and is_served(ORIGIN), "the servers are ready")
        self.assertFalse(is_served(f"{ORIGIN}/signing.pem"))

    def deliver_in_browsers(self) -> None:
        with chromium() as browser:
            customer = Visitor(browser).page
            customer.goto(f"{ORIGIN}/customer.html")
            courier = Visitor(browser, permissions=["geolocation"], geolocation={"latitude": 60.171, "longitude": 24.94}).page
            courier.goto(f"{ORIGIN}/courier.html")
            customer.get_by_text("60.171, 24.94").wait_for()

            courier.context.set_geolocation({"latitude": 60.172, "longitude": 24.95})
            customer.get_by_text("60.172, 24.95").wait_for()

            # The default partitioner of librdkafka puts the key into another partition than the app server does.
            producer = Producer({"bootstrap.servers": address(BASE_PORT, 1, "kafka")})
            producer.produce("positions", b'{"lat": 60.173, "lon": 24.96}', b"delivery-17")
            self.assertEqual(producer.flush(LIMIT_S), 0)
            customer.get_by_text("60.173, 24.96").wait_for()

            courier.context.set_offline(True)
            with courier.expect_console_message(lambda message: "will repeat" in message.text):
                courier.context.set_geolocation({"latitude": 60.174, "longitude": 24.97})
            with courier.expect_console_message(lambda message: "will repeat" in message.text):
                courier.get_by_role("button", name="I have arrived").click()

            courier.context.set_offline(False)
            courier.get_by_text("Your arrival is reported").wait_for()
            customer.get_by_text("60.174, 24.97").wait_for()
            customer.get_by_text("live").wait_for()

            courier.close()
            customer.get_by_text(re.compile(r"60.174, 24.97, [3-9] s ago")).wait_for()

    def check_history(self, post: list[str]) -> None:
        self.use_downloaded_packages()
        run(*self.next_command("pip install"))
        store = self.next_command("spark-submit")
        query = self.next_command("duckdb")

        # The second run adds only the new position.
        for _ in range(2):
            run(*post)
            positions = len(run(*self.shell, "floe consume positions --offset start --until-end").splitlines())
            self.assertGreaterEqual(positions, 4)

            run(*store)
            table = run(*query)
            self.assertRegex(table, rf"delivery-17\W+courier-42\W+{positions - 1}\W+60.1699\W+24.9384")
            # The position from the Kafka producer names no courier.
            self.assertRegex(table, r"delivery-17\W+NULL\W+1\W+60.173\W+24.96")

    def use_downloaded_packages(self) -> None:
        """Gives Spark and DuckDB what scripts/test-apps has downloaded, so that they need no network."""
        (self.directory / "ivy.xml").write_text(IVY_SETTINGS)
        settings = [f"spark.jars.ivySettings {self.directory}/ivy.xml", f"spark.jars.ivy {self.directory}/ivy", "spark.ui.enabled false"]
        # The job is too short for the optimizing compiler to pay off.
        settings.append("spark.driver.extraJavaOptions -XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
        (self.directory / "spark-defaults.conf").write_text("\n".join(settings))

        for name in ("avro", "iceberg"):
            [extension] = CACHE.glob(f"python/lib/*/site-packages/duckdb_extension_{name}/**/*.duckdb_extension")
            run(*self.shell, f"duckdb -c \"INSTALL '{extension}'\"")
