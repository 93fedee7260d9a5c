"""Gives a cluster its bucket, which is store.go or a folder, and moves the records of topics into it."""

import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from launcher.cluster import Cluster, check, until

from ..kafka_wire import Connection, compact
from ..keyed import KeyedTopic

DELAY_MS = 30
# The last of the drill's ports.
PORT_OFFSET = 199
TIERED = "remote.storage.enable=true"
UPLOADED, DOWNLOADED = "floe_remote_uploaded_bytes_total", "floe_remote_downloaded_bytes_total"
# By default, the last records of a partition wait 10 minutes for their upload, and 30 seconds for their segment.
PROMPT_UPLOADS, PROMPT_CHECKPOINTS = "remote.upload_interval=1s", "storage.checkpoint_interval=1s"
VALUE_BYTES, BATCH_KIB = 1024, 256
LIST_OFFSETS, LIST_OFFSETS_VERSION = 2, 8
LATEST, EARLIEST_LOCAL = -1, -4


class Store:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def switch(self, state: str) -> None:
        """`state` is "up" or "down". A store that is down refuses connections."""
        assert self.process.stdout
        print(state, file=self.process.stdin, flush=True)
        check(self.process.stdout.readline().strip() == state, "the store has exited")


@contextmanager
def s3_store(cluster: Cluster, niceness: int = 0) -> Iterator[Store]:
    """Runs store.go during the `with` block, and adds its settings to those of the cluster."""
    check(shutil.which("go") is not None, "this drill needs Go 1.27 or later")
    program, keys = cluster.directory / "store", cluster.directory / "keys"
    subprocess.run(["go", "build", "-o", program, Path(__file__).with_name("store.go")], check=True, timeout=600)
    keys.write_text("aws_access_key_id = drill\naws_secret_access_key = only-for-this-drill\n")
    address = f"127.0.0.1:{cluster.base_port + PORT_OFFSET}"
    cluster.settings += ["remote.url=s3://drill/floe", f"remote.endpoint=http://{address}"]
    cluster.settings += ["remote.credentials=file", f"remote.key_file={keys}"]
    command = ["nice", f"-n{niceness}", str(program), f"-address={address}", f"-delay={DELAY_MS}ms"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            store = Store(process)
            store.switch("up")
            yield store
        finally:
            process.kill()


def use_folder(cluster: Cluster) -> None:
    folder = cluster.directory / "bucket"
    folder.mkdir()
    cluster.settings.append(f"remote.url={folder}")


def total(cluster: Cluster, metric: str) -> float:
    return sum(cluster.metrics(node)[metric] for node in cluster.nodes)


def await_uploads(cluster: Cluster) -> float:
    return until(lambda: total(cluster, "floe_remote_pending_bytes") == 0, "all records are uploaded", 300, 0.2)


def filled_topic(cluster: Cluster, name: str, partitions: int, size_bytes: float, *settings: str) -> KeyedTopic:
    """Creates a topic with one replica per partition, which is the fastest to fill. Every record has its own key."""
    topic = KeyedTopic(cluster, name, int(size_bytes / VALUE_BYTES), VALUE_BYTES, partitions)
    options = (f"--set={setting}" for setting in settings)
    cluster.run("topic", "create", name, "--partitions", partitions, "--replication", 1, *options)
    topic.write(topic.keys, BATCH_KIB)
    return topic


def offsets(topic: KeyedTopic, position: int) -> list[int]:
    """Asks the leader of each partition for the offset at `position`, which is `LATEST` or `EARLIEST_LOCAL`."""
    found = []
    # An array of one topic with an array of one partition. The zero bytes are empty lists of tagged fields.
    names = b"\2" + compact(topic.name.encode()) + b"\2"
    for partition, leader in enumerate(topic.leaders()):
        body = b"\0" + struct.pack(">ib", -1, 0) + names + struct.pack(">iiq", partition, -1, position) + bytes(3)
        with closing(Connection(topic.cluster.address(leader, "kafka"))) as connection:
            response = connection.call(LIST_OFFSETS, LIST_OFFSETS_VERSION, body)
        response.take(1 + 4 + len(names) + 4)
        response.check(f"ListOffsets for {topic.name}")
        response.take(8)
        found.append(response.integer(8))
    return found


def is_only_remote(topic: KeyedTopic) -> bool:
    return offsets(topic, EARLIEST_LOCAL) == offsets(topic, LATEST)


def move_to_bucket(*topics: KeyedTopic) -> None:
    """Waits until only the bucket has the records of these tiered topics, and leaves local retention at its default."""
    for topic in topics:
        topic.cluster.run("topic", "alter", topic.name, "--set", "local.retention.ms=1")
    until(lambda: all(map(is_only_remote, topics)), "only the bucket has the records", 300, 0.5)
    for topic in topics:
        topic.cluster.run("topic", "alter", topic.name, "--set", "local.retention.ms=-2")


def segments(cluster: Cluster, node: int) -> list[Path]:
    return list((cluster.data_directory(node) / "p").glob("*/*.log"))
