"""The checks of memory and descriptors."""

import os
import socket
import sys
import unittest
from collections.abc import Sequence

from launcher.cluster import CheckFailure

from .resources import GROWTH_AFTER_S, MEMORY_MIB_MAX, Sample, Usage, check_growth, check_limits, usage_of


def samples(figure: str, values: Sequence[int], interval_s: float = GROWTH_AFTER_S / 5) -> list[Sample]:
    return [Sample(index * interval_s, Usage(**{figure: value})) for index, value in enumerate(values)]


class Resources(unittest.TestCase):
    def test_the_limits(self) -> None:
        check_limits(1, Usage(peak_memory_mib=MEMORY_MIB_MAX, descriptors=10), 10)
        self.assertRaisesRegex(CheckFailure, "MiB", check_limits, 1, Usage(peak_memory_mib=MEMORY_MIB_MAX + 1), 10)
        self.assertRaisesRegex(CheckFailure, "descriptors", check_limits, 1, Usage(descriptors=11), 10)

    def test_steady_growth_fails_but_a_warm_up_or_a_spike_does_not(self) -> None:
        for figure in ("memory_mib", "other_descriptors"):
            self.assertRaisesRegex(CheckFailure, figure, check_growth, 1, samples(figure, [100, 120, 140, 160, 190, 200]))
            self.assertTrue(check_growth(1, samples(figure, [50, 150, 160, 160, 400, 160])))

    def test_a_short_life_is_not_judged(self) -> None:
        self.assertFalse(check_growth(1, samples("memory_mib", [1, 2, 4, 8, 16, 32], interval_s=1)))

    @unittest.skipUnless(sys.platform == "linux", "it reads /proc")
    def test_a_socket_counts_as_a_descriptor_that_is_no_file(self) -> None:
        before = usage_of(os.getpid(), counts_other_descriptors=True)
        with socket.socket(), open(__file__):
            after = usage_of(os.getpid(), counts_other_descriptors=True)

        self.assertEqual((after.descriptors - before.descriptors, after.other_descriptors - before.other_descriptors), (2, 1))
        self.assertGreaterEqual(after.peak_memory_mib, after.memory_mib)
        self.assertGreater(after.memory_mib, 0)
