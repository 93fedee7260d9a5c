"""Disaster recovery between two Floe clusters, as docs/mirroring.md describes it."""

import shutil
import signal
import time

from launcher import NODES

from .case import FloeTest, report
from .nodes import Floe
from .sites import MirrorSite, eventually, numbered

TOPIC, GROUP = "orders", "billing"
OLD_RECORDS, NEW_RECORDS, SIZE = 3000, 60, 1000


class Failback(FloeTest):
    tests_failover = True

    def setUp(self) -> None:
        super().setUp()
        self.east, self.west = self.start_floe("east"), self.start_floe("west")
        self.east.define("west", self.west.bootstrap)
        self.west.define("east", self.east.bootstrap)
        self.east.site.create(TOPIC, 3)
        self.east.site.write(TOPIC, numbered("aborted", 30), "abort")
        self.east.site.write(TOPIC, [bytes(SIZE)] * OLD_RECORDS, "commit")
        self.east.site.commit(GROUP, TOPIC, 100)
        self.west.run("mirror", "add", "east", "--topics", "*")
        self.assert_copied(self.east, self.west)

    def assert_copied(self, source: Floe, copy: Floe) -> None:
        copy.await_copied(source.site, TOPIC)
        self.assert_same(copy.site.records(TOPIC), source.site.records(TOPIC), TOPIC)

    def test_failback_after_a_promotion_copies_only_new_records(self) -> None:
        east, west = self.east, self.west
        self.assertGreater(sum(west.copied_bytes()), OLD_RECORDS * SIZE)
        west.run("mirror", "promote", "east", "--all", "--idle", "1s")
        self.assertEqual(west.site.committed(GROUP), dict.fromkeys(range(3), 100))
        west.site.write(TOPIC, [bytes(SIZE)] * NEW_RECORDS)
        west.site.commit(GROUP, TOPIC, 1020)

        east.run("mirror", "add", "west", "--topics", "*")
        self.assert_copied(west, east)
        copied = sum(east.copied_bytes())
        print(f"\n  the failback has copied {copied:.0f} bytes for {NEW_RECORDS} records of {SIZE} bytes", end=" ", flush=True)
        self.assertTrue(NEW_RECORDS * SIZE < copied < 1.2 * NEW_RECORDS * SIZE, copied)
        east.run("mirror", "verify", "west", "--all")
        east.run("mirror", "wait", "west", "--group", GROUP)
        self.assertEqual(east.site.committed(GROUP), dict.fromkeys(range(3), 1020))
        east.run("mirror", "promote", "west", "--all", "--idle", "1s")
        east.site.write(TOPIC, numbered("home", 30), "commit")
        eventually(lambda: len(east.site.records(TOPIC)) == OLD_RECORDS + NEW_RECORDS + 30, "the first cluster has all records")

    def test_failback_after_a_failover_needs_a_replacement(self) -> None:
        east, west = self.east, self.west
        cutover = east.site.ends(TOPIC)[0]
        eventually(lambda: west.site.committed(GROUP) == dict.fromkeys(range(3), 100), "the offsets are copied")
        for node in NODES:
            west.stop(node)
        east.site.write(TOPIC, numbered("stranded", 15))
        for node in NODES:
            east.kill(node)
        west.start(*NODES)
        began = time.monotonic()
        west.run("mirror", "failover", "east", "--all", "--accept-loss")
        report("the failover", time.monotonic() - began)
        west.site.write(TOPIC, numbered("new", NEW_RECORDS))

        east.start(*NODES)
        report("the stranded records are reported", west.await_finding(f"offsets {cutover} to {cutover + 4} of {TOPIC}/0"))
        before = east.site.records(TOPIC)
        east.run("mirror", "add", "west", "--topics", "*")
        east.await_state("stopped", TOPIC)
        self.assertIn(f"offsets {cutover} to {cutover + 4}", east.mirrored()[TOPIC]["detail"])
        self.assert_same(east.site.records(TOPIC), before, "the stranded topic")

        east.run("mirror", "add", "west", "--replace", TOPIC)
        self.assert_copied(west, east)
        east.run("mirror", "verify", "west", "--all")
        self.assertEqual(len(east.site.records(TOPIC)), OLD_RECORDS + NEW_RECORDS)


class Rollback(FloeTest):
    """Each cluster has one node, so that no election makes the mirror check its source."""

    def start_node(self, name: str) -> Floe:
        floe = Floe(self.directory / name, "storage.journal_size=256 MiB")
        self.addCleanup(floe.end)
        floe.start(1, seeds=[1])
        floe.site = MirrorSite({"bootstrap.servers": floe.address(1, "kafka")})
        return floe

    def test_a_source_that_is_rolled_back_while_the_mirror_hangs_stops_it(self) -> None:
        """The mirror sees no failed request, and the source uses the same leader epochs again."""
        east, west = self.start_node("east"), self.start_node("west")
        east.site.create(TOPIC)
        east.site.write(TOPIC, numbered("kept", 1))
        original, copy = east.data_directory(1), east.directory / "copy"
        east.stop(1)
        shutil.copytree(original, copy)
        east.start(1, seeds=[1])
        east.site.write(TOPIC, numbered("lost", 1))
        west.define("east", east.address(1, "kafka"))
        west.run("mirror", "add", "east", "--topics", "*")
        west.await_copied(east.site, TOPIC)
        west.nodes[1].send_signal(signal.SIGSTOP)
        east.kill(1)
        shutil.rmtree(original)
        copy.rename(original)
        east.start(1, seeds=[1])
        for name in ("other", "later"):
            east.site.write(TOPIC, numbered(name, 1))
        west.nodes[1].send_signal(signal.SIGCONT)
        west.await_state("stopped", TOPIC)
        self.assertEqual(west.site.ends(TOPIC), [2])
