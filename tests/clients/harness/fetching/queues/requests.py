"""Invalid requests get Kafka's errors and change nothing. franz-go encodes them, so the fields have its names."""

import base64
import time
import uuid
from typing import Any

from ...scenarios import check, eventually
from .group import LIMIT_S, Group

METADATA, HEARTBEAT, FETCH, ACKNOWLEDGE = 3, 76, 78, 79
ACCEPT, RELEASE, RENEW = 1, 2, 4
UNKNOWN_MEMBER_ID, INVALID_REQUEST, GROUP_ID_NOT_FOUND, UNKNOWN_TOPIC_ID, FENCED_MEMBER_EPOCH = 25, 42, 69, 100, 110
INVALID_RECORD_STATE, SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH = 121, 122, 123
# The first offset, the last offset and the types.
Range = tuple[int, int, list[int]]
INVALID_RANGES: dict[str, tuple[list[Range], int]] = {
    "a range that ends before it begins": ([(2, 1, [ACCEPT])], INVALID_REQUEST),
    "overlapping ranges": ([(0, 2, [ACCEPT]), (1, 3, [ACCEPT])], INVALID_REQUEST),
    "descending ranges": ([(2, 3, [ACCEPT]), (0, 1, [ACCEPT])], INVALID_REQUEST),
    "no type": ([(0, 1, [])], INVALID_REQUEST),
    "two types for three offsets": ([(0, 2, [ACCEPT, ACCEPT])], INVALID_REQUEST),
    "an unknown type": ([(0, 0, [9])], INVALID_REQUEST),
    "a renewal without its flag": ([(0, 0, [RENEW])], INVALID_REQUEST),
    "a valid range and an accepted record": ([(0, 0, [ACCEPT]), (4, 4, [RELEASE])], INVALID_RECORD_STATE),
}


class Member:
    """A member that sends its requests itself, for partition 0 of the group's topic."""

    def __init__(self, group: Group) -> None:
        self.group, self.id = group, base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self.leader = group.wire.leader(group.topic, 0)
        self.topic_id = self._send(METADATA, self.leader, Topics=[{"Topic": group.topic}])["Topics"][0]["TopicID"]
        self.session_epoch = 0

    def _send(self, api: int, node: int, **body: object) -> Any:
        return self.group.admin.call("share_request", api=api, node=node, body=body)["response"]

    def heartbeat(self, epoch: int, **more: object) -> Any:
        return self._send(HEARTBEAT, 0, **{"GroupID": self.group.name, "MemberID": self.id, "MemberEpoch": epoch} | more)

    def request(self, api: int, ranges: list[Range] | None = None, epoch: int | None = None, topic_id: object = None, **more: object) -> Any:
        """Sends the session's next request, unless an epoch is given."""
        if epoch is None:
            epoch, self.session_epoch = self.session_epoch, self.session_epoch + 1
        batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, types in ranges or []]
        topics = [{"TopicID": topic_id or self.topic_id, "Partitions": [{"Partition": 0, "AcknowledgementBatches": batches}]}]
        limits = {"MaxWaitMillis": 200, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 100, "BatchSize": 100} if api == FETCH else {}
        return self._send(api, self.leader, GroupID=self.group.name, MemberID=self.id, ShareSessionEpoch=epoch, Topics=topics, **limits | more)

    def acquire(self) -> list[tuple[int, int, int]]:
        """Fetches until records arrive, and returns each range with its delivery count."""
        deadline = time.monotonic() + LIMIT_S
        while True:
            response = self.request(FETCH)
            ranges = [one for partition in _partitions(response) for one in partition["AcquiredRecords"] or []]
            if ranges:
                return [(one["FirstOffset"], one["LastOffset"], one["DeliveryCount"]) for one in ranges]
            check(not response["ErrorCode"] and time.monotonic() < deadline, f"the fetch returned {response}")


def _partitions(response: Any) -> list[Any]:
    return [partition for topic in response.get("Topics") or [] for partition in topic["Partitions"]]


def invalid_requests(group: Group) -> None:
    group.create()
    group.produce(*"abcde")
    member, wrong = Member(group), list[str]()

    def expect(what: str, response: Any, code: int, of_partition: bool = False) -> None:
        found = [response["ErrorCode"], *(partition["ErrorCode"] for partition in _partitions(response) if of_partition)]
        if found != ([0, code] if of_partition else [code]):
            wrong.append(f"{what}: {found}, and not {code}")

    def join() -> int:
        response = member.heartbeat(0, SubscribedTopicNames=[group.topic])
        check(not response["ErrorCode"], f"the join returned {response}")
        return response["MemberEpoch"]

    epoch = eventually(join)
    expect("a join without topics", member.heartbeat(0, MemberID="other"), INVALID_REQUEST)
    expect("a join without a member id", member.heartbeat(0, MemberID="", SubscribedTopicNames=[group.topic]), INVALID_REQUEST)
    expect("a heartbeat of an unknown member", member.heartbeat(1, MemberID="other"), UNKNOWN_MEMBER_ID)
    expect("a heartbeat for an unknown group", member.heartbeat(1, GroupID=f"{group.name}-unknown"), GROUP_ID_NOT_FOUND)
    expect("a heartbeat from a later epoch", member.heartbeat(epoch + 100), FENCED_MEMBER_EPOCH)
    eventually(join)

    expect("a fetch without a session", member.request(FETCH, epoch=5), SHARE_SESSION_NOT_FOUND)
    expect("an acknowledgement without a session", member.request(ACKNOWLEDGE, [(0, 0, [ACCEPT])], epoch=5), SHARE_SESSION_NOT_FOUND)
    expect("a first fetch with acknowledgements", member.request(FETCH, [(0, 0, [ACCEPT])], epoch=0), INVALID_REQUEST)
    expect("an acknowledgement that opens a session", member.request(ACKNOWLEDGE, [(0, 0, [ACCEPT])], epoch=0), INVALID_SHARE_SESSION_EPOCH)
    acquired = member.acquire()
    check(acquired == [(0, 4, 1)], f"the first fetch acquired {acquired}")
    expect("a fetch with a wrong epoch", member.request(FETCH, epoch=1000), INVALID_SHARE_SESSION_EPOCH)
    expect("a valid accept", member.request(ACKNOWLEDGE, [(4, 4, [ACCEPT])]), 0, of_partition=True)
    for what, (ranges, code) in INVALID_RANGES.items():
        expect(what, member.request(ACKNOWLEDGE, ranges), code, of_partition=True)
    expect("an unknown topic id", member.request(ACKNOWLEDGE, [(0, 0, [ACCEPT])], topic_id=[7] * 16), UNKNOWN_TOPIC_ID, of_partition=True)
    stranger = Member(group)
    stranger.request(FETCH)
    expect("the record of another member", stranger.request(ACKNOWLEDGE, [(0, 0, [ACCEPT])]), INVALID_RECORD_STATE, of_partition=True)
    expect("a renewal that also fetches", stranger.request(FETCH, [(0, 0, [RENEW])], IsRenewAck=True), INVALID_REQUEST)

    expect("the release of all other records", member.request(ACKNOWLEDGE, [(0, 3, [RELEASE])]), 0, of_partition=True)
    check(not wrong, "; ".join(wrong))
    again = [(offset, count) for first, last, count in member.acquire() for offset in range(first, last + 1)]
    check(again == [(offset, 2) for offset in range(4)], f"after the invalid requests, the offsets and counts are {again}")


def name_of_a_consumer_group(group: Group) -> None:
    group.create()
    group.produce("a")
    group.admin.call("group_read", group=group.name, topic=group.topic, count=1, timeout_ms=LIMIT_S * 1000)
    response = Member(group).heartbeat(0, SubscribedTopicNames=[group.topic])
    check(response["ErrorCode"] == GROUP_ID_NOT_FOUND, f"the join returned {response}")


CELLS = {"queues: invalid requests": invalid_requests, "queues: the name of a consumer group": name_of_a_consumer_group}
