"""Wipes all disks of a cluster, restores it from its bucket, and checks its records, offsets, users and ACLs.

The bucket is store.go with 30 ms per request. The time runs from the start of `floe restore` until a consumer has read
every record of every partition.
"""

import json
import shutil
import subprocess
import time
from typing import Any

from launcher.cluster import LIMIT_S, Cluster, check, until

from ..figures import Goals, say
from ..keyed import Options
from ..scale import ADMIN, PASSWORD
from . import bucket
from .bucket import PROMPT_UPLOADS, TIERED

NODES = (1, 2, 3)
PARTITIONS, RECORDS_PER_PARTITION, VALUE_BYTES = 1000, 100, 1000
KEYS, OVERWRITES = 1000, 10
EVENTS, TABLE, GROUP, USER = "events", "table", "billing", "app"
SECONDS_MAX = 60


def after_total_loss(cluster: Cluster, options: Options) -> None:
    """restore 1,000 tiered partitions, a compacted topic, offsets, users and ACLs after the loss of all disks"""
    (cluster.directory / "password").write_text(PASSWORD)
    (cluster.directory / "first-user").write_text(f"{ADMIN}:{PASSWORD}")
    cluster.client_options = credentials(cluster, ADMIN)
    with bucket.s3_store(cluster):
        # The restored nodes get only these settings, so their users and the enforcement of ACLs come from the backup.
        settings = list(cluster.settings)
        cluster.settings += ["access.closed=true", f"access.first_user_file={cluster.directory}/first-user"]
        cluster.settings += [PROMPT_UPLOADS, "remote.backup_interval=4s"]
        cluster.start(*NODES)
        partitions = round(PARTITIONS * options.scale)
        table = populate(cluster, partitions)
        events, offsets = records_of(cluster, EVENTS), committed(cluster)
        check(len(events) == partitions * RECORDS_PER_PARTITION, f"{EVENTS} has {len(events):,} records")
        check(len({partition for partition, _ in events}) == len(offsets) == partitions, "a partition is unused")
        cluster_id = await_backup(cluster, len(events))

        for node in NODES:
            cluster.kill(node)
            shutil.rmtree(cluster.data_directory(node))
        cluster.settings = settings
        begun = time.monotonic()
        run_restore(cluster, "--cluster", cluster_id)
        say(f"floe restore ended after {time.monotonic() - begun:.1f} s")
        cluster.start(*NODES)
        say(f"all nodes were ready after {time.monotonic() - begun:.1f} s")
        restored_events, restored_table = records_of(cluster, EVENTS), records_of(cluster, TABLE)
        took_s = time.monotonic() - begun

        check(restored_events == events, f"the records of {EVENTS} have changed")
        check(dict(restored_table[place] for place in sorted(restored_table)) == table, f"{TABLE} has changed")
        check(committed(cluster) == offsets, "the committed offsets have changed")
        say(f"all {len(events):,} records, {len(table):,} keys and {len(offsets):,} committed offsets are unchanged")
        check_access(cluster)
    goals = Goals()
    goals.at_most(f"time until {partitions:,} partitions had served all their records", took_s, SECONDS_MAX, "s")
    goals.check()


def credentials(cluster: Cluster, user: str) -> list[str]:
    return ["--user", user, "--password-file", f"{cluster.directory}/password"]


def produce(cluster: Cluster, topic: str, records: dict[str, str]) -> None:
    lines = "".join(f"{key} {value}\n" for key, value in records.items())
    command = cluster.command("produce", topic, "--key-separator", " ")
    done = subprocess.run(command, input=lines, capture_output=True, text=True, check=False, timeout=LIMIT_S)
    check(done.returncode == 0, f"floe produce {topic}: {done.stderr.strip()}")


def populate(cluster: Cluster, partitions: int) -> dict[str, str]:
    """Returns the last value of each key of the compacted topic."""
    until(lambda: cluster.try_ask("topic", "list") is not None, "the cluster accepts commands")
    cluster.run("user", "create", USER, "--new-password-file", cluster.directory / "password")
    cluster.run("acl", "add", "--allow", USER, "--consumer", "--topic", EVENTS, "--group", GROUP)
    cleaning = ("--set=cleanup.policy=compact", "--set=max.compaction.lag.ms=1000")
    cluster.run("topic", "create", TABLE, "--partitions", 3, *cleaning)
    table: dict[str, str] = {}
    for version in range(OVERWRITES):
        # Each round leaves more keys alone, so every round has some of the last values.
        written = {f"key-{key}": f"{key}-{version}" for key in range(version * KEYS // OVERWRITES, KEYS)}
        produce(cluster, TABLE, written)
        table |= written

    cluster.run("topic", "create", EVENTS, "--partitions", partitions, "--set", TIERED)
    numbers = range(partitions * RECORDS_PER_PARTITION)
    produce(cluster, EVENTS, {str(number): str(number).ljust(VALUE_BYTES, ".") for number in numbers[::2]})
    # The committed offsets differ between the partitions, and lie before their ends.
    cluster.run("group", "reset", GROUP, "--topic", EVENTS, "--to", "end")
    produce(cluster, EVENTS, {str(number): str(number).ljust(VALUE_BYTES, ".") for number in numbers[1::2]})
    until(lambda: len(records_of(cluster, TABLE)) == KEYS, f"{TABLE} is compacted", pause_s=0.5)
    return table


def records_of(cluster: Cluster, topic: str) -> dict[tuple[int, int], tuple[str, str]]:
    """The key and the value at each partition and offset."""
    lines = cluster.run("consume", topic, "--until-end", "--format", r"%p %o %k %v\n").splitlines()
    records = {(int(partition), int(offset)): (key, value) for partition, offset, key, value in map(str.split, lines)}
    check(len(records) == len(lines), f"the consumer of {topic} received a record twice")
    return records


def committed(cluster: Cluster) -> dict[int, int]:
    return {row["partition"]: row["committed_offset"] for row in cluster.ask("group", "describe", GROUP)["partitions"]}


def await_backup(cluster: Cluster, records: int) -> str:
    """Waits until the newest backup has everything that was written, and returns the id of the cluster."""

    def listed() -> list[dict[str, Any]]:
        return list(json.loads(run_restore(cluster, "-o", "json")))

    def backups() -> int:
        return sum(int(row["backups"]) for row in listed())

    # A backup may be in progress, and the next one may use the copies that were begun for it.
    wanted = backups() + 3
    until(lambda: backups() >= wanted, "the controller has written three more backups", pause_s=0.5)
    cluster_id = str(listed()[0]["cluster"])

    def has_all_events() -> bool:
        rows = json.loads(run_restore(cluster, "--cluster", cluster_id, "--dry-run", "-o", "json"))
        return any(row["topic"] == EVENTS and row["restored_offsets"] == records for row in rows)

    until(has_all_events, f"a backup has all records of {EVENTS}", pause_s=1)
    return cluster_id


def run_restore(cluster: Cluster, *arguments: str) -> str:
    command = [cluster.binary, "restore", *arguments, *(f"--set={one}" for one in cluster.settings_of(NODES[0]))]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=LIMIT_S)
    check(done.returncode == 0, f"floe restore: {done.stderr.strip()}")
    return done.stdout


def check_access(cluster: Cluster) -> None:
    def refusal(topic: str, options: list[str]) -> str:
        """Returns the error of an attempt to read a record, which is empty if it succeeds."""
        command = [cluster.binary, "consume", topic, "-p", "0", "-n", "1", "--server", cluster.address(NODES[0])]
        done = subprocess.run([*command, *options], capture_output=True, text=True, check=False, timeout=LIMIT_S)
        return "" if done.returncode == 0 and done.stdout else done.stderr.strip() or "no record"

    allowed, denied = (refusal(topic, credentials(cluster, USER)) for topic in (EVENTS, TABLE))
    anonymous = refusal(EVENTS, [])
    check(not allowed, f"{USER} cannot read {EVENTS}: {allowed}")
    check("denied" in denied, f"{USER} is not denied access to {TABLE}: {denied}")
    check("authenticat" in anonymous, f"an anonymous client is not asked to authenticate: {anonymous}")
    say(f"{USER} authenticates with SCRAM, and can read {EVENTS} but not {TABLE}; anonymous clients are refused")
