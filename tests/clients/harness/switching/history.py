"""Checks the events of one group's members.

All members run in one process, which prints their events in the order in which they occur. A member reports a revocation before
it tells the coordinator, and a commit after the response, so a correct broker causes no event in a forbidden order.

Invariants:
- A partition has at most one owner, and only the owner reads it.
- No record is skipped, and none is read again after its commit.
- No member fails, and a commit is refused only with an error that a rebalance or a failover explains.
"""

from collections import Counter
from typing import Any

from ..scenarios import check

EXPECTED_REFUSALS = {
    13: "NETWORK_EXCEPTION",
    14: "COORDINATOR_LOAD_IN_PROGRESS",
    15: "COORDINATOR_NOT_AVAILABLE",
    16: "NOT_COORDINATOR",
    22: "ILLEGAL_GENERATION",
    25: "UNKNOWN_MEMBER_ID",
    27: "REBALANCE_IN_PROGRESS",
    113: "STALE_MEMBER_EPOCH",
    -142: "librdkafka's _ASSIGNMENT_LOST",
    -180: "librdkafka's _WAIT_COORD",
    -185: "librdkafka's _TIMED_OUT",
    -195: "librdkafka's _TRANSPORT",
}


class History:
    def __init__(self, partitions: int) -> None:
        self.owners: dict[int, str] = {}
        self.closed: set[str] = set()
        self.last_refusal = "none"
        # For each partition: the first offset that nobody has read, the committed offset, and the member that committed last.
        self.unread = [0] * partitions
        self.committed = [0] * partitions
        self.committers: dict[int, str] = {}

    def add(self, event: dict[str, Any]) -> None:
        member, kind, detail = event["member"], event["kind"], event["detail"]
        check(kind != "failed", f"{member} failed: {detail}")

        if kind == "assigned":
            self._assign(member, detail)
        elif kind == "revoked":
            self._revoke(member, detail)
        elif kind == "read":
            self._read(member, detail)
        elif kind == "committed":
            self._commit(member, detail)
        elif kind == "refused":
            self.last_refusal = f"{member}: {detail['message']}"
            check(detail["code"] in EXPECTED_REFUSALS, f"a commit failed with the unexpected error {detail['code']}: {self.last_refusal}")
        else:
            check(kind == "closed", f"{member} sent the unknown event {kind}")
            self._revoke(member, list(self.owners))
            self.closed.add(member)

    def is_shared_evenly(self, members: list[str]) -> bool:
        """Whether these members made the latest commits of all partitions, each for the same number of them."""
        return Counter(self.committers.values()) == dict.fromkeys(members, len(self.committed) // len(members))

    def _assign(self, member: str, partitions: list[int]) -> None:
        for partition in partitions:
            owner = self.owners.setdefault(partition, member)
            check(owner == member, f"{member} and {owner} both own partition {partition}")

    def _revoke(self, member: str, partitions: list[int]) -> None:
        for partition in partitions:
            if self.owners.get(partition) == member:
                del self.owners[partition]

    def _read(self, member: str, records: list[list[int]]) -> None:
        for partition, offset in records:
            what = f"{member} read offset {offset} of partition {partition}"
            check(self.owners.get(partition) == member, f"{what}, whose owner is {self.owners.get(partition)}")
            check(offset >= self.committed[partition], f"{what} after the commit of {self.committed[partition]}")
            check(offset <= self.unread[partition], f"{what}, and skipped {self.unread[partition]}")
            self.unread[partition] = max(self.unread[partition], offset + 1)

    def _commit(self, member: str, records: list[list[int]]) -> None:
        for partition, offset in records:
            self.committed[partition] = max(self.committed[partition], offset + 1)
            self.committers[partition] = member
