"""The polling loop that all Python suites share."""

import unittest
from unittest.mock import Mock

from launcher.cluster import CheckFailure, until


class Polling(unittest.TestCase):
    def test_an_ignored_error_is_retried(self) -> None:
        condition = Mock(side_effect=[False, KeyError(), True])
        until(condition, "it holds", pause_s=0, ignoring=[KeyError])
        self.assertEqual(condition.call_count, 3)

    def test_any_other_error_ends_the_wait(self) -> None:
        with self.assertRaisesRegex(CheckFailure, "^wrong$"):
            until(Mock(side_effect=[CheckFailure("wrong"), True]), "it holds", pause_s=0)

    def test_the_condition_is_checked_once_even_without_time(self) -> None:
        condition = Mock(return_value=False)
        with self.assertRaisesRegex(CheckFailure, "timed out after 0 s waiting until it holds"):
            until(condition, "it holds", limit_s=0)
        self.assertEqual(condition.call_count, 1)
