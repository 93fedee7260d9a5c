"""The latency of gets, the memory of the key index, and the time to the first get after a crash."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from io import FileIO

from launcher.cluster import Cluster, check, until

from . import keyed
from .figures import MB, Goals, Steal, resident_bytes, sampling, say
from .keyed import KeyedTopic, Options, key_of
from .scale import is_idle

# The batch size is the default of Kafka's Java producer.
KEYS, VALUE_BYTES, BATCH_KIB = 10_000_000, 150, 16
P50_MS, P99_MS, MEMORY_MB, RESTART_S = 1, 5, 200, 2
# A longer measurement would fill the page cache again.
COLD_S = 2
GET_LIMIT_S = 60
# The exit code of `floe get` for a key without a value.
NO_VALUE = 3


def keys(cluster: Cluster, options: Options) -> None:
    """gets among 10 million keys, the memory of their index, and the first get after kill -9"""
    goals = Goals()
    baseline = None
    if not options.no_baseline:
        baseline = fill(cluster, options, has_index=False)[1]
        for node in list(cluster.nodes):
            cluster.kill(node)
            shutil.rmtree(cluster.data_directory(node))
    topic, resident, index_bytes = fill(cluster, options, has_index=True)
    goals.at_most("peak of the index memory metric on any node", index_bytes / MB, MEMORY_MB, "MB")
    if baseline:
        goals.at_most("peak resident memory above that without an index", (resident - baseline) / MB, MEMORY_MB, "MB")
    os.sync()
    leaders = set(topic.leaders())
    for file in files(cluster, leaders):
        while file.read(1 << 20):
            pass
    p50_ms, p99_ms = measure_gets(topic, "warm page cache", options.seconds)
    goals.at_most("get p50", p50_ms, P50_MS, "ms")
    goals.at_most("get p99", p99_ms, P99_MS, "ms")
    for file in files(cluster, leaders):
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    measure_gets(topic, "segments and key files evicted from the page cache", COLD_S)
    goals.at_most("first get after killing idle nodes", restart(topic, 0), RESTART_S, "s")
    # The nodes must now replay their journals, and index the newest records again.
    topic.write(max(topic.keys // 10, 1), options.batch_kib or BATCH_KIB)
    goals.at_most("first get after killing nodes right after writes", restart(topic, topic.written - 1), RESTART_S, "s")
    goals.check()


def fill(cluster: Cluster, options: Options, has_index: bool) -> tuple[KeyedTopic, float, float]:
    """Writes every key to a new cluster. Also returns the highest resident memory and index memory of any node."""
    keyed.start(cluster)
    topic = KeyedTopic(cluster, "table", options.keys or KEYS, VALUE_BYTES, options.partitions)
    topic.create(f"key.index.enable={str(has_index).lower()}", *options.topic_set)

    def sample() -> list[tuple[float, float]]:
        return [
            (resident_bytes(process.pid), cluster.metrics(node)["floe_storage_key_index_memory_bytes"])
            for node, process in cluster.nodes.items()
        ]

    steal = Steal()
    with sampling(sample, 0.25) as samples:
        result = topic.write(topic.keys, options.batch_kib or BATCH_KIB)
        speed = f"{result['seconds']:.1f} s, {result['retries']} retries, {steal}"
        say(f"{'with' if has_index else 'without'} an index: wrote {topic.keys:,} keys in {speed}")
        if has_index:
            say(f"  the last key could be read {await_value(topic, topic.written - 1):.1f} s later")
        say(f"  the nodes had finished their background work {await_quiet(cluster):.0f} s later")
    peaks = []
    for index, node in enumerate(cluster.nodes):
        resident, metric = zip(*(sample[index] for sample in samples), strict=True)
        disk_bytes = cluster.metrics(node)["floe_storage_key_index_disk_bytes"]
        say(
            f"  node {node}: resident {resident[-1] / MB:.0f} MB (peak {max(resident) / MB:.0f}), index memory "
            f"{metric[-1] / MB:.0f} MB (peak {max(metric) / MB:.0f}), key files {disk_bytes / MB:.0f} MB"
        )
        peaks.append((max(resident), max(metric)))
    return topic, max(peak[0] for peak in peaks), max(peak[1] for peak in peaks)


def await_quiet(cluster: Cluster) -> float:
    return until(lambda: is_idle(cluster), "the nodes are idle", limit_s=1200)


def files(cluster: Cluster, nodes: Iterable[int]) -> Iterator[FileIO]:
    """Opens each segment and key file of the nodes."""
    for node in nodes:
        for pattern in ("p/*/*", "keys/*/*"):
            for path in cluster.data_directory(node).glob(pattern):
                with suppress(FileNotFoundError), FileIO(path) as file:
                    yield file


def measure_gets(topic: KeyedTopic, title: str, seconds: int) -> tuple[float, float]:
    """Returns the p50 and p99 of linearizable gets of random keys by one reader."""
    steal = Steal()
    size = ["--keys", topic.keys, "--duration", f"{seconds}s"]
    report = topic.cluster.ask("bench", "get", "--topic", topic.name, "--no-fill", *size)
    figures = "{records:,} gets, p50 {p50_ms:.2f} ms, p99 {p99_ms:.2f} ms, p99.9 {p999_ms:.2f} ms"
    say(f"{title}: {figures.format(**report)}, {steal}")
    return report["p50_ms"], report["p99_ms"]


def await_value(topic: KeyedTopic, write: int) -> float:
    """Repeats `floe get` until it is answered, and checks that it returns the value of this write."""
    command = topic.cluster.command("get", topic.name, key_of(write % topic.keys))

    def is_answered() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=GET_LIMIT_S)
        check(done.returncode != NO_VALUE, f"the key of write {write} has no value")
        check(done.returncode != 0 or f"{write:016x}A" in done.stdout, f"write {write} was expected: {done.stdout}")
        return done.returncode == 0

    return until(is_answered, "a get is answered", pause_s=0.02)


def restart(topic: KeyedTopic, write: int) -> float:
    """Kills all nodes, so that a restarted one must answer. Returns the seconds from their start to the answer."""
    cluster, steal = topic.cluster, Steal()
    nodes = list(cluster.nodes)
    for process in cluster.nodes.values():
        process.kill()
    for node in nodes:
        cluster.kill(node)
    begun = time.monotonic()
    cluster.launch(*nodes)

    def ready_s() -> float | None:
        return time.monotonic() - begun if all(map(cluster.is_ready, nodes)) else None

    with sampling(ready_s, 0.05) as samples:
        await_value(topic, write)
        answered_s = time.monotonic() - begun
    ready = next((f"after {seconds:.2f} s" for seconds in samples if seconds), "only after the first get")
    say(f"all nodes were ready {ready}, {steal}")
    until(lambda: all(map(cluster.is_ready, nodes)), "the nodes are ready")
    return answered_s
