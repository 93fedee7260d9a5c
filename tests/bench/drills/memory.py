"""Checks that resident memory stays below `limits.memory` under a flood of produce requests with lagging consumers."""

import asyncio
import os
import resource
import struct
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from launcher.cluster import CheckFailure, Cluster, check

from . import figures, kafka_records
from .kafka_records import FETCH, FETCH_VERSION, PRODUCE, PRODUCE_VERSION
from .kafka_wire import Response, string

BOUND_MIB, PARTITIONS, CONNECTIONS, CONSUMERS = 512, 500, 2000, 20
TOPIC, NODE = "flooded", 1
# The backlog is larger than the bound, so the consumers read from disk.
BACKLOG_RECORDS, NATIVE_RECORDS = 600_000, 200_000
REQUESTS_PER_CONNECTION, BATCH_BYTES = 3, 256 << 10
CONSUMER_PAUSE_S, FLOOD_LIMIT_S = 0.2, 900
API_VERSIONS = 18
ESTABLISHED = "01"


def bound(cluster: Cluster) -> None:
    """peak resident memory with a bound of 512 MiB, 500 partitions, 2,000 producers and 20 lagging consumers"""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    check(files_max >= 2 * CONNECTIONS, f"this drill needs a hard limit of {2 * CONNECTIONS} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # If the nodes share a few cores, the flood can delay their heartbeats. An election would then end the load early,
    # because these producers do not follow the leader.
    cluster.settings += [f"limits.memory={BOUND_MIB}MiB", "raft.suspect_after=10s", "raft.fence_after=12s"]
    cluster.start(1, 2, 3)
    cluster.fill(TOPIC, PARTITIONS, BACKLOG_RECORDS)
    rows = cluster.ask("topic", "describe", TOPIC)["partitions"]
    led = [index for index, row in enumerate(rows) if row["leader"] == NODE]
    check(len(rows) == PARTITIONS <= cluster.count(NODE, "copies"), f"node {NODE} lacks replicas")
    figures.say(f"peak resident memory of node {NODE} before the flood: {peak_mib(cluster.nodes[NODE].pid):.0f} MiB")
    begun = time.monotonic()
    try:
        with figures.sampling(lambda: sockets(cluster), 1) as samples:
            errors, fetched_bytes = asyncio.run(asyncio.wait_for(flood(cluster, led), FLOOD_LIMIT_S))
    except (OSError, EOFError) as error:
        raise CheckFailure(f"the flood did not complete: {error!r}") from error
    connections_max, queued_bytes_max = map(max, zip(*samples, strict=True))
    figures.say(f"{connections_max:,} connections; their sockets held up to {queued_bytes_max >> 20} MiB in the kernel")
    figures.say(f"produce requests by error code, after {time.monotonic() - begun:.0f} s: {dict(errors)}")
    figures.say(f"each consumer fetched {min(fetched_bytes) >> 20} to {max(fetched_bytes) >> 20} MiB")
    check(connections_max >= CONNECTIONS + CONSUMERS, "the connections were not open at the same time")
    check(errors[0] >= 0.9 * errors.total(), "more than a tenth of the produce requests failed")
    check(min(fetched_bytes) > 0, "a consumer read nothing")
    check(max(fetched_bytes) < errors[0] * BATCH_BYTES, "a consumer did not lag")
    goals = figures.Goals()
    for node, process in cluster.nodes.items():
        check(process.poll() is None, f"node {node} has exited")
        goals.at_most(f"peak resident memory of node {node}", peak_mib(process.pid), BOUND_MIB, "MiB")
    goals.check()


def peak_mib(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) / 1024


def sockets(cluster: Cluster) -> tuple[int, int]:
    """The node's open Kafka connections, and the bytes in their send and receive queues."""
    port = int(cluster.address(NODE, "kafka").split(":")[1])
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    queues = {row[2]: row[4] for row in rows if row[1].endswith(f":{port:04X}") and row[3] == ESTABLISHED}
    return len(queues), sum(int(size, 16) for both in queues.values() for size in both.split(":"))


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def send(self, key: int, version: int, body: bytes) -> None:
        request = struct.pack(">hhi", key, version, 0) + string("drill") + body
        self.writer.write(struct.pack(">i", len(request)) + request)
        await self.writer.drain()

    async def receive(self) -> Response:
        size = int.from_bytes(await self.reader.readexactly(4), "big")
        return Response((await self.reader.readexactly(size))[4:])


@asynccontextmanager
async def connections(address: str, count: int) -> AsyncIterator[list[Client]]:
    host, port = address.split(":")
    clients: list[Client] = []
    try:
        for _ in range(count):
            clients.append(Client(*await asyncio.open_connection(host, int(port))))
            await clients[-1].send(API_VERSIONS, 0, b"")
            await clients[-1].receive()
        yield clients
    finally:
        for client in clients:
            client.writer.close()


async def flood(cluster: Cluster, led: list[int]) -> tuple[Counter[int], list[int]]:
    """Returns the error codes of the produce requests, and the bytes that each consumer has read."""
    batch = kafka_records.batch(os.urandom(BATCH_BYTES))
    errors: Counter[int] = Counter()
    is_over = asyncio.Event()

    async def produce(client: Client, partition: int) -> None:
        for _ in range(REQUESTS_PER_CONNECTION):
            head = kafka_records.produce_head(TOPIC, partition, len(batch))
            await client.send(PRODUCE, PRODUCE_VERSION, head + batch)
        for _ in range(REQUESTS_PER_CONNECTION):
            error, _ = kafka_records.produced(await client.receive())
            errors[error] += 1

    async def produce_all(clients: list[Client]) -> None:
        native = asyncio.to_thread(cluster.fill, TOPIC, PARTITIONS, NATIVE_RECORDS)
        await asyncio.gather(native, *(produce(client, led[at % len(led)]) for at, client in enumerate(clients)))
        is_over.set()

    address = cluster.address(NODE, "kafka")
    async with connections(address, CONNECTIONS) as producers:
        reading = asyncio.gather(*(consume(address, led, is_over) for _ in range(CONSUMERS)))
        _, fetched_bytes = await asyncio.gather(produce_all(producers), reading)
    return errors, fetched_bytes


async def consume(address: str, partitions: list[int], is_over: asyncio.Event) -> int:
    """Reads from the start, and leaves each response in the socket for a moment. Returns the bytes read."""
    offsets, total_bytes = dict.fromkeys(partitions, 0), 0
    while not is_over.is_set():
        try:
            async with connections(address, 1) as (client,):
                while not is_over.is_set():
                    await client.send(FETCH, FETCH_VERSION, kafka_records.fetch_body(TOPIC, offsets))
                    await asyncio.sleep(CONSUMER_PAUSE_S)
                    for part in kafka_records.fetched(await client.receive()):
                        total_bytes += part.size_bytes
                        offsets[part.partition] = part.next_offset or offsets[part.partition]
        except (ConnectionResetError, BrokenPipeError, EOFError):
            # A node disconnects a consumer whose unread response holds memory that others are waiting for.
            figures.say("a consumer was disconnected, and connects again")
    return total_bytes
