"""A Kafka Streams application restores its state from a compacted changelog while nodes are killed.

The application (`Baskets.java`) keeps a set of items per key, so its state depends on all earlier input. The changelog
ends with removed tombstones when a second instance, which has no local state, restores from it.
"""

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from ..clients import Client
from ..driver import Driver
from ..scenarios import check, eventually
from . import batches
from .applications import EAGER_COMPACTION, LIMIT_S, await_compacted, leader_killed, program

if TYPE_CHECKING:
    from ..run import Run

CELL = "streams restore from a compacted changelog, nodes killed"
KEYS = [f"customer-{number:03}" for number in range(240)]
CHECKOUT = "checkout"


class Baskets:
    """The application's input, and the state that must result from it."""

    def __init__(self, run: "Run", java: Client) -> None:
        self.run, self.java = run, java
        self.input = run.topics.create("baskets", 1, {})
        self.application = run.topics.fresh("baskets")
        self.changelog = f"{self.application}-baskets-changelog"
        self.expected: dict[str, list[str]] = {}

    def send(self, keys: list[str], item: str) -> None:
        now_ms = int(time.time() * 1000)
        records = [batches.Record(offset, now_ms, key.encode(), item.encode()) for offset, key in enumerate(keys)]
        self.run.topics.wire.produce_batch(self.input, 0, batches.encode(records, "none"))
        for key in keys:
            if item == CHECKOUT:
                self.expected.pop(key, None)
            else:
                self.expected[key] = sorted({*self.expected.get(key, []), item})

    @contextmanager
    def instance(self) -> Iterator[Driver]:
        """Starts the application without local state."""
        with tempfile.TemporaryDirectory(prefix="floe-streams-") as home, program(self.run, self.java, "Baskets") as driver:
            driver.start("run", application=self.application, input=self.input, state_dir=home, changelog=EAGER_COMPACTION)
            yield driver

    def await_state(self, driver: Driver, what: str) -> None:
        def matches() -> None:
            stores = [event["store"] for event in driver.snapshot() if "store" in event]
            check(stores, f"{what}: the application has not reported its store")
            found = {key: items.split(",") for key, items in stores[-1].items()}
            differing = sorted(key for key in {*found, *self.expected} if found.get(key) != self.expected.get(key))
            sample = {key: (found.get(key), self.expected.get(key)) for key in differing[:3]}
            check(not differing, f"{what}: {len(differing)} keys differ (stored, expected): {sample}")

        try:
            eventually(matches, LIMIT_S)
        finally:
            driver.check_running()


def restore(run: "Run", java: Client) -> None:
    baskets = Baskets(run, java)
    with baskets.instance() as driver:
        baskets.send(KEYS, "apple")
        baskets.await_state(driver, "before any failure")
        with leader_killed(run, baskets.changelog):
            baskets.send(KEYS[::2], "bread")
            baskets.send(KEYS[::5], "cheese")
            baskets.send(KEYS[::3], CHECKOUT)
            baskets.await_state(driver, "without the changelog's leader")
            driver.leave()

    keys = await_compacted(run, baskets.changelog)
    check(keys == sorted(key.encode() for key in baskets.expected), "the compacted changelog has other keys than the store")
    check(not run.topics.wire.read(baskets.changelog, 0)[-1].pairs[-1][1], "the changelog does not end with a tombstone")

    with baskets.instance() as driver:
        driver.await_events(lambda events: any("restored" in event for event in events), LIMIT_S, "the restoration starts")
        with leader_killed(run, baskets.changelog):
            check(not any("restored_total" in event for event in driver.snapshot()), "the restoration ended before the node was killed")
            baskets.await_state(driver, "after the restoration")
        totals = [event["restored_total"] for event in driver.snapshot() if "restored_total" in event]
        # The new leader's cleaner may be behind that of the former leader.
        written = run.topics.wire.end_offset(baskets.changelog, 0)
        check(len(keys) <= totals[0] < written, f"{totals[0]} of {written} records were restored for {len(keys)} keys")
        with leader_killed(run, baskets.input):
            # A key that was deleted must start with an empty basket.
            baskets.send(KEYS, "dates")
            baskets.await_state(driver, "with new input")
            driver.leave()
