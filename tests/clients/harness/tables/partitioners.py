"""`floe get` finds the keys that each client has placed with its default partitioner."""

import json
import subprocess
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

from ..clients import Client
from ..records import plain
from ..scenarios import check

if TYPE_CHECKING:
    from ..run import Run

PARTITIONS = 6
KEYS = [f"courier-{number}" for number in range(12)]
# These clients hash keys with CRC-32. The others use murmur2, like the Java client.
USE_CRC32 = ("kcat", "confluent-kafka", "confluent-javascript", "rdkafka")
# The drivers that leave the partition to the client if it is -1. The others do so if it is null.
UNASSIGNED = dict.fromkeys((*USE_CRC32, "franz-go"), -1)
NOT_FOUND = 3


class Table:
    """A topic with a key index, and the client that writes to it."""

    def __init__(self, run: "Run", client: Client) -> None:
        self.run, self.client = run, client
        self.topic = run.topics.create(f"keys-{client.name}", PARTITIONS, {"key.index.enable": "true", "cleanup.policy": "compact"})

    def write(self, records: list[tuple[str, str | None]]) -> None:
        driver = self.run.open(self.client)
        try:
            rows = [plain(value, key) for key, value in records]
            driver.call("produce", topic=self.topic, partition=UNASSIGNED.get(self.client.name), records=rows)
        finally:
            driver.close()

    def get(self, *arguments: str, exit_code: int = 0) -> dict[str, Any]:
        """The records that `floe get` prints, by key."""
        command = [self.run.cluster.binary, "get", self.topic, *arguments, "--server", self.run.cluster.native, "-o", "json"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        check(done.returncode == exit_code, f"floe get exited with {done.returncode}, not {exit_code}: {done.stderr.strip()}")
        return {row["key"]: row for row in map(json.loads, done.stdout.splitlines())}

    def keys(self) -> None:
        deleted, *live = KEYS
        self.write([*((key, f"{age} {key}") for age in ("old", "new") for key in KEYS), (deleted, None)])
        found = self.get(*live)
        values = {key: row["value"] for key, row in found.items()}
        check(values == {key: f"new {key}" for key in live}, f"floe get found {values}")
        check(self.get("--prefix", "courier-") == found, "the prefix lists other records than the keys have")
        check(not self.get(deleted, exit_code=NOT_FOUND), "floe get printed a deleted key")
        placed = {key: row["partition"] for key, row in found.items()}
        check(len(set(placed.values())) > 1, f"the partitioner was not used: {placed}")
        is_crc32 = placed == {key: zlib.crc32(key.encode()) % PARTITIONS for key in live}
        check(is_crc32 == (self.client.name in USE_CRC32), f"the keys were placed by an unexpected partitioner: {placed}")

    def empty_key(self) -> None:
        """The key is written only once, because librdkafka chooses a random partition for each record with an empty key."""
        self.write([("", "value of the empty key")])
        values = {key: row["value"] for key, row in self.get("").items()}
        check(values == {"": "value of the empty key"}, f"floe get found {values}")


CHECKS = {"floe get: default partitioner": Table.keys, "floe get: empty key": Table.empty_key}


def run(run: "Run", clients: list[Client], wanted: Callable[[str], bool]) -> None:
    def attempt(client: Client, cell: str) -> None:
        CHECKS[cell](Table(run, client))

    def all_of(client: Client) -> None:
        for cell in filter(wanted, CHECKS):
            run.attempt(client, cell, partial(attempt, client, cell))

    # rskafka has no partitioner.
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(all_of, [client for client in clients if client.name != "rskafka"]))
