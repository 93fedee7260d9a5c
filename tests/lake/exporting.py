"""A test case that runs exporters."""

import json
import subprocess
from collections.abc import Sequence
from typing import Any

from launcher import TIED
from launcher.cluster import until

from .case import LIMIT_S, Case
from .readers import Table
from .servers import ACCESS_KEY, SECRET_KEY


class ExportCase(Case):
    def setUp(self) -> None:
        super().setUp()
        self.destination = str(self.directory / "lake")
        self.options: list[object] = []
        self.log = self.directory / "exporters.log"

    def use_bucket(self, endpoint: str, **catalog: object) -> None:
        """Puts the tables into the S3 store, and into a catalog if there are settings for one."""
        keys = self.directory / "keys"
        keys.write_text(f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n")
        lines = ["[remote]", f'endpoint = "{endpoint}"', f'key_file = "{keys}"']
        if catalog:
            lines += ["[catalog]", *(f'{name} = "{value}"' for name, value in catalog.items())]

        config = self.directory / "lake.toml"
        config.write_text("\n".join(lines))
        self.destination = f"s3://floe/{self.directory.name}"
        self.options = ["--config", config]

    def lake(self, *arguments: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        return self.floe("lake", *arguments, "--to", self.destination, *self.options, code=code)

    def export(self, topic: str, *options: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        return self.lake("run", "--topics", topic, "--once", *options, code=code)

    def status(self, table: str, code: int = 0) -> Any:
        [status] = [it for it in json.loads(self.lake("status", "-o", "json", code=code).stdout) if it["table"] == table]
        return status

    def follow(self, topics: str, *options: object) -> subprocess.Popen[bytes]:
        """Starts an exporter, which the test's end kills."""
        command = self.cluster.command("lake", "run", "--topics", topics, "--to", self.destination, "--interval", "100ms", *self.options, *options)
        with open(self.log, "a") as log:
            exporter = subprocess.Popen([*TIED, *command], stdout=log, stderr=log)

        self.addCleanup(exporter.wait, LIMIT_S)
        self.addCleanup(exporter.kill)
        return exporter

    def await_rows(self, table: str, count: int) -> None:
        until(lambda: self.status(table)["rows"] == count, f"{table} has {count} rows", ignoring=[ValueError, AssertionError])

    def assert_rows(self, table: Table, columns: Sequence[str], expected: Sequence[Sequence[object]], where: str = "true", for_spark: Table | None = None) -> None:
        """Compares what each of the three engines returns."""
        for engine, rows in table.read_by_all(list(columns), where, for_spark).items():
            with self.subTest(engine, where=where):
                found = [[row[name] for name in columns] for row in rows]
                wrong = [(index, row, list(wanted)) for index, (row, wanted) in enumerate(zip(found, expected)) if row != list(wanted)]
                self.assertEqual((len(found), wrong[:3]), (len(expected), []))
