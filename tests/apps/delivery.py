"""The delivery example in docs/delivery, the two phones of its page, and a PostgreSQL server for it."""

# mypy: disable-error-code="import-not-found"

import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import psycopg
from browser.browser import Visitor
from deploy.tools import run
from launcher import ROOT
from launcher.cluster import check, until

from .servers import BASE_PORT, CACHE, LIMIT_S, ORIGIN, PAGE_PORT, is_served

SOURCES = ROOT / "docs/delivery"
ROUTE = json.loads((SOURCES / "public/route.json").read_text())
APPS_PORT = BASE_PORT + 50
POSTGRES_PORT = BASE_PORT + 82
POSTGRES_URL = f"postgresql://postgres@127.0.0.1:{POSTGRES_PORT}/postgres"
PORTS = {"SHOP_PORT": str(PAGE_PORT), "APPS_PORT": str(APPS_PORT)}
NOTIFICATIONS = ["Your courier is on the way", "Your courier is almost there", "Your courier has arrived"]


class Terminal:
    """A command that keeps running, in a process group of its own."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        self.log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)

    def interrupt(self) -> int:
        """Presses Ctrl-C, and returns the exit code."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)

        try:
            return self.process.wait(LIMIT_S)
        finally:
            self.process.kill()


class Example(Terminal):
    """A command that ends with run.py."""

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            check(self.process.poll() is None, f"the example has exited: {self.log.read_text()}")
            return is_served(f"http://127.0.0.1:{APPS_PORT + 1}/readyz") and is_served(ORIGIN)

        until(is_ready, "the example is ready")

    def process_ids(self, name: str = ".+") -> list[int]:
        """Returns the processes that it has started under a name, oldest first."""
        return [int(found) for found in re.findall(rf"Started {name} as process (\d+)", self.log.read_text())]

    def notifications(self, delivery: str) -> list[str]:
        return re.findall(rf"To the customer of {delivery}: (.*)", self.log.read_text())


class Phones:
    """The example's first page, with one order."""

    def __init__(self, visitor: Visitor) -> None:
        self.visitor = visitor
        visitor.page.goto(ORIGIN)
        self.courier = visitor.page.frame_locator("[name=courier]")
        self.customer = visitor.page.frame_locator("[name=customer]")
        self.tunnel = self.courier.get_by_role("checkbox")

        self.customer.get_by_text("live", exact=True).wait_for()
        self.delivery = str(visitor.page.get_attribute("[name=courier]", "src")).partition("=")[2]

    def progress(self) -> tuple[int, int]:
        """Returns how many positions the courier's page has stored, and how many it has taken."""
        stored, taken = re.findall(r"\d+", self.courier.locator("#progress").inner_text()) or (0, 0)
        return int(stored), int(taken)

    def notifications(self) -> list[str]:
        return list(self.customer.get_by_role("listitem").all_inner_texts())


def install_duckdb_extensions(home: Path) -> None:
    """Gives DuckDB what scripts/test-apps has downloaded, so that it needs no network."""
    for name in ("avro", "iceberg"):
        [extension] = CACHE.glob(f"python/lib/*/site-packages/duckdb_extension_{name}/**/*.duckdb_extension")
        run("env", f"HOME={home}", "duckdb", "-c", f"INSTALL '{extension}'")


def sqlite_rows(directory: Path, sql: str) -> list[Any]:
    with closing(sqlite3.connect(directory / "delivery-data/delivery.db", timeout=LIMIT_S)) as connection:
        return connection.execute(sql).fetchall()


def postgres_rows(sql: str) -> list[Any]:
    with psycopg.connect(POSTGRES_URL) as connection:
        return list(connection.execute(sql).fetchall())


@contextmanager
def postgres(log: Path) -> Iterator[None]:
    """Runs an empty server at `POSTGRES_URL`."""
    with tempfile.TemporaryDirectory(prefix="floe-postgres-") as data, log.open("ab") as output:
        # PostgreSQL refuses to run as root.
        user = "nobody" if os.geteuid() == 0 else None
        if user:
            shutil.chown(data, user)

        subprocess.run(["initdb", "--no-sync", "--auth=trust", "--username=postgres", "--locale=C", "--encoding=UTF8", data], user=user, cwd=data, stdout=output, check=True, timeout=LIMIT_S)

        command = ["postgres", "-D", data, "-h", "127.0.0.1", "-p", str(POSTGRES_PORT), "-k", ""]
        with subprocess.Popen(command, user=user, cwd=data, stdout=output, stderr=output) as server:
            try:
                until(lambda: postgres_rows("SELECT 1"), "PostgreSQL is ready", ignoring=[psycopg.OperationalError])
                yield
            finally:
                server.send_signal(signal.SIGINT)
