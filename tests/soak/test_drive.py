"""The model of the drive, on a plain file. Nothing is mounted."""

import os
import random
import tempfile
import unittest

from .drive import SECTOR_BYTES, SUPERBLOCK_BYTES, Behavior, Drive, InjectedError

SECTORS = 32
SEEDS = range(100)


def sectors(*contents: int) -> bytes:
    return b"".join(bytes([content]) * SECTOR_BYTES for content in contents)


class DriveModel(unittest.TestCase):
    def setUp(self) -> None:
        self.image = self.enterContext(tempfile.TemporaryFile()).fileno()

    def drive(self, seed: int = 0, capacity_sectors: int = 1000) -> Drive:
        os.pwrite(self.image, sectors(0) * SECTORS, 0)
        return Drive(self.image, random.Random(seed), capacity_sectors * SECTOR_BYTES)

    def test_each_sector_has_its_flushed_content_or_a_later_one(self) -> None:
        for seed in SEEDS:
            rng = random.Random(seed)
            drive = self.drive(seed, capacity_sectors=rng.choice((8, 1000)))
            versions = [[0] for _ in range(SECTORS)]

            for content in range(1, 40):
                first = rng.randrange(SECTORS - 4)
                count = rng.randint(1, 4)
                drive.write(first * SECTOR_BYTES, sectors(content) * count)
                for sector in range(first, first + count):
                    versions[sector].append(content)
                if rng.random() < 0.1:
                    drive.flush()
                    versions = [history[-1:] for history in versions]

            self.assertEqual(drive.read(0, SECTORS * SECTOR_BYTES), sectors(*(history[-1] for history in versions)))
            drive.cut_power()
            for sector, history in enumerate(versions):
                self.assertIn(drive.read(sector * SECTOR_BYTES, SECTOR_BYTES), [sectors(content) for content in history], seed)

    def test_a_write_is_torn_only_between_atomic_blocks(self) -> None:
        outcomes = set()
        for seed in SEEDS:
            self.drive()
            drive = Drive(self.image, random.Random(seed), atomic_bytes=4 * SECTOR_BYTES)
            drive.write(SUPERBLOCK_BYTES, sectors(1) * 8)
            drive.cut_power()
            outcomes.add(drive.read(SUPERBLOCK_BYTES, 8 * SECTOR_BYTES))

        self.assertEqual(outcomes, {sectors(first) * 4 + sectors(second) * 4 for first in (0, 1) for second in (0, 1)})

    def test_the_reported_effects_are_those_in_the_image(self) -> None:
        seen: set[str] = set()
        for seed in SEEDS:
            drive = self.drive(seed)
            offsets = (SUPERBLOCK_BYTES, 2 * SUPERBLOCK_BYTES)
            for offset in offsets:
                drive.write(offset, sectors(1, 1))
            drive.cut_power()

            kept = [drive.read(offset, 2 * SECTOR_BYTES).count(1) // SECTOR_BYTES for offset in offsets]
            expected = {"lost writes": kept.count(0), "torn writes": kept.count(1), "reordered writes": int(kept[0] == 0 and kept[1] > 0)}
            self.assertEqual(drive.effects, {effect: count for effect, count in expected.items() if count})
            seen.update(drive.effects)

        self.assertEqual(seen, {"lost writes", "torn writes", "reordered writes"})

    def test_a_write_that_changes_nothing_is_no_effect(self) -> None:
        for seed in SEEDS:
            drive = self.drive(seed)
            drive.write(SUPERBLOCK_BYTES, sectors(0, 0))
            drive.cut_power()
            self.assertFalse(drive.effects)

    def test_the_superblock_is_never_torn(self) -> None:
        for seed in SEEDS:
            drive = self.drive(seed)
            drive.write(0, sectors(1, 1))
            drive.cut_power()
            self.assertIn(drive.read(0, 2 * SECTOR_BYTES), (sectors(0, 0), sectors(1, 1)))

    def test_ignored_flushes_lose_all_that_the_cache_can_hold(self) -> None:
        drive = self.drive(capacity_sectors=2)
        drive.behavior = Behavior(ignores_flushes=True)
        for sector in range(3):
            drive.write(sector * SECTOR_BYTES, sectors(1))
            drive.flush()

        drive.cut_power()
        self.assertEqual(drive.read(0, 3 * SECTOR_BYTES), sectors(1, 0, 0))
        self.assertEqual(drive.effects, {"ignored flushes": 3, "lost writes": 2})

    def test_a_failed_request_does_nothing(self) -> None:
        drive = self.drive()
        drive.write(0, sectors(1))
        drive.behavior = Behavior(error_rate=1)
        self.assertRaises(InjectedError, drive.write, 0, sectors(2))
        self.assertRaises(InjectedError, drive.flush)
        self.assertRaises(InjectedError, drive.read, 0, SECTOR_BYTES)

        drive.behavior = Behavior()
        self.assertEqual((drive.read(0, SECTOR_BYTES), len(drive.cache)), (sectors(1), 1))
        self.assertEqual(drive.effects, {"failed reads": 1, "failed writes": 1, "failed flushes": 1})

    def test_only_the_refused_content_fails(self) -> None:
        drive = self.drive()
        drive.behavior = Behavior(refused_content=b"\2\2")
        drive.write(0, sectors(1))
        self.assertRaises(InjectedError, drive.write, 0, sectors(1, 2))
