"""The ledger's checks, with the responses of a correct and of a faulty cluster."""

import unittest
from collections.abc import Iterable

from .drive import SECTOR_BYTES
from .ledger import KEPT_RECORDS, MARKER, Audit, Ledger, LostRecords, Place, Violation, record

LOG, OTHER = Place("log", 0), Place("other", 9)


class LedgerCase(unittest.TestCase):
    """Five records of LOG are acknowledged at the offsets 0 to 4, and a sixth has an unknown outcome."""

    def setUp(self) -> None:
        self.ledger = Ledger([LOG, OTHER])
        self.write(LOG, 5)
        self.ledger.send(LOG)

    def write(self, place: Place, count: int) -> None:
        for _ in range(count):
            number = self.ledger.send(place)
            self.ledger.acknowledge(place, number, number)

    def audit(self, numbers: Iterable[int], loss_floors: dict[Place, int] | None = None, place: Place = LOG) -> Audit:
        audit = Audit(self.ledger, loss_floors or {})
        for number in numbers:
            audit.see(place, number, record(place, number))
        audit.conclude()
        return audit


class Records(LedgerCase):
    def test_a_record_with_an_unknown_outcome_may_be_there_or_not(self) -> None:
        for count in (5, 6):
            self.setUp()
            self.assertEqual(self.audit(range(count)).records, count)
            self.assertEqual(self.ledger.send(LOG), count)

    def test_a_loss_is_found_at_the_start_in_the_middle_and_at_the_end(self) -> None:
        for numbers in ([], [1, 2, 3, 4], [0, 1, 3, 4], [0, 1, 2, 3]):
            self.assertRaises(LostRecords, self.audit, numbers)

    def test_a_repeated_or_unsent_record_is_found(self) -> None:
        self.assertRaisesRegex(Violation, "repeats", self.audit, [0, 1, 1])
        self.assertRaisesRegex(Violation, "only 6 were sent", self.audit, range(7))

    def test_a_record_keeps_its_offset(self) -> None:
        self.assertRaisesRegex(Violation, "both offset 4 and offset 5", self.ledger.see, LOG, 5, record(LOG, 4))

        self.ledger.see(LOG, 7, record(LOG, 5))
        self.assertRaisesRegex(Violation, "both offset 7 and offset 5", self.ledger.acknowledge, LOG, 5, 5)

    def test_a_changed_foreign_or_aborted_record_is_found(self) -> None:
        value = record(LOG, 0)
        for wrong in (value[:-1], value[:-1] + bytes([value[-1] ^ 1]), record(OTHER, 0), MARKER + b" aborted", b"", None):
            self.assertRaisesRegex(Violation, "changed, foreign or aborted", self.ledger.see, LOG, 0, wrong)

    def test_every_sector_of_a_record_has_the_marker(self) -> None:
        value = max((record(LOG, number) for number in range(10)), key=len)
        self.assertGreater(len(value), 10 * SECTOR_BYTES)
        self.assertLess(max(map(len, value.split(MARKER))), SECTOR_BYTES - 2 * len(MARKER))

    def test_committed_offsets_promise_their_copies(self) -> None:
        self.audit(range(5))
        self.ledger.acknowledge_copy(LOG, OTHER)
        self.assertRaisesRegex(LostRecords, "other/9 lacks 0 to 4", self.audit, range(5))

    def test_trimming_bounds_the_ledger_and_keeps_checking_the_rest(self) -> None:
        self.ledger = Ledger([OTHER])
        self.write(OTHER, 1000)
        start = 1000 - KEPT_RECORDS
        self.assertEqual(self.ledger.trim(), {OTHER: start})
        self.assertEqual((len(self.ledger.accounts[OTHER].offsets), self.ledger.trim()), (KEPT_RECORDS, {}))

        self.audit(range(start, 1000), place=OTHER)
        self.assertRaises(LostRecords, self.audit, range(start + 1, 1000), place=OTHER)


class Recovery(LedgerCase):
    def test_it_may_lose_the_end_and_continue_at_other_offsets(self) -> None:
        self.assertEqual(self.audit(range(3), {LOG: 2}).excused_records, 2)
        self.ledger.acknowledge(LOG, self.ledger.send(LOG), 1 << 30)
        self.assertEqual(self.ledger.see(LOG, 1 << 30, record(LOG, 3)), 3)

    def test_it_may_lose_nothing_else(self) -> None:
        self.assertRaises(LostRecords, self.audit, [0], {LOG: 2})
        self.assertRaises(LostRecords, self.audit, [0, 1, 2, 4], {LOG: 2})
        self.assertRaises(LostRecords, self.audit, [0, 1, 2], {OTHER: 0})

    def test_what_has_survived_is_required_from_then_on(self) -> None:
        self.audit(range(4), {LOG: 2})
        self.assertRaises(LostRecords, self.audit, range(3))


class Groups(LedgerCase):
    def consume(self, numbers: Iterable[int], floor_offset: int = 0) -> None:
        for number in numbers:
            self.ledger.consume(LOG, number, record(LOG, number), floor_offset)

    def test_a_group_may_repeat_only_what_it_has_not_committed(self) -> None:
        self.consume(range(4))
        self.consume(range(2, 5), floor_offset=2)
        self.assertRaisesRegex(Violation, "resumed at offset 1", self.consume, [1], floor_offset=2)

    def test_a_group_may_not_skip(self) -> None:
        self.assertRaisesRegex(Violation, "skipped the records 2 to 2", self.consume, [0, 1, 3])

    def test_the_committed_offset_lies_between_the_last_commit_and_the_last_read(self) -> None:
        self.consume(range(4))
        for offset in (2, 4):
            self.ledger.check_committed(LOG, offset, floor_offset=2)
        for offset in (1, 5):
            self.assertRaises(Violation, self.ledger.check_committed, LOG, offset, floor_offset=2)

    def test_a_group_has_caught_up_when_it_has_committed_every_record(self) -> None:
        self.consume(range(5))
        self.ledger.commit(LOG, 5)
        self.assertFalse(self.ledger.has_caught_up(LOG))

        self.consume([5])
        self.assertFalse(self.ledger.has_caught_up(LOG))

        self.ledger.check_committed(LOG, 6, floor_offset=5)
        self.assertTrue(self.ledger.has_caught_up(LOG))
