"""The settings of a share group, and its offsets through franz-go's admin client."""

from functools import partial
from unittest.mock import ANY

from ...scenarios import check, eventually
from .group import DELIVERY_LIMIT, LOCK_MS, Group, expect_error

INVALID_CONFIG, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND = 40, 68, 69
DEFAULTS = {
    LOCK_MS: "30000",
    DELIVERY_LIMIT: "5",
    "share.partition.max.record.locks": "2000",
    "share.auto.offset.reset": "latest",
    "share.isolation.level": "read_uncommitted",
    "share.renew.acknowledge.enable": "true",
    "share.session.timeout.ms": "45000",
    "share.heartbeat.interval.ms": "5000",
    "errors.deadletterqueue.copy.record.enable": "false",
}
CHANGED = dict(zip(DEFAULTS, ("20000", "7", "500", "by_duration:PT1H", "read_committed", "false", "50000", "6000", "true"), strict=True))
INVALID = (
    (LOCK_MS, "999"),
    (LOCK_MS, "soon"),
    (DELIVERY_LIMIT, "1"),
    ("share.partition.max.record.locks", "99"),
    ("share.auto.offset.reset", "none"),
    ("share.auto.offset.reset", "by_duration:-PT1H"),
    ("share.isolation.level", "serializable"),
    ("share.renew.acknowledge.enable", "perhaps"),
    ("errors.deadletterqueue.topic.name", "__consumer_offsets"),
    ("share.no.such.setting", "1"),
)


def settings(group: Group) -> None:
    """A group has settings before it has members. A request with an invalid one changes nothing."""
    alter = partial(group.admin.call, "share_configure", group=group.name)
    group.await_settings(DEFAULTS)
    group.configure(CHANGED)
    for name, value in INVALID:
        expect_error(INVALID_CONFIG, f"{name}={value}", partial(alter, configs={"share.session.timeout.ms": "55000", name: value}))
    alter(configs={DELIVERY_LIMIT: None})
    group.await_settings(CHANGED | {DELIVERY_LIMIT: DEFAULTS[DELIVERY_LIMIT]})


def offsets(group: Group) -> None:
    call = partial(group.admin.call, group=group.name)

    def expect(operation: str, expected: dict[str, object]) -> None:
        eventually(lambda: check((found := call(operation)).items() >= expected.items(), f"{operation}: {found}, and not {expected}"))

    # A new cluster of Kafka has no coordinator at first.
    eventually(lambda: expect_error(GROUP_ID_NOT_FOUND, "describing an unknown group", partial(call, "share_describe")))
    group.create()
    group.produce("a", "b", "c")
    consumer = group.join()
    consumer.expect("a", "b", "c")
    expect("share_describe", {"state": "Stable", "members": 1, "topics": [group.topic]})
    # Kafka stores the start offset from before the last acknowledgement. Floe reports the current one.
    expect("share_offsets", {"offsets": [{"partition": 0, "start": 3 if group.run.cluster.native else ANY, "lag": 0}]})
    reset = partial(call, "share_reset", topic=group.topic, partition=0, start={"offset": 1})
    delete = partial(call, "share_delete_offsets", topic=group.topic)
    expect_error(NON_EMPTY_GROUP, "a reset with members", reset)
    expect_error(NON_EMPTY_GROUP, "deleting offsets with members", delete)
    expect_error(NON_EMPTY_GROUP, "deleting a group with members", partial(call, "delete_group"))
    consumer.close()
    expect("share_describe", {"state": "Empty", "members": 0})

    reset()
    expect("share_offsets", {"offsets": [{"partition": 0, "start": 1, "lag": 2}]})
    consumer = group.join()
    consumer.expect("b", "c")
    consumer.close()
    expect("share_describe", {"state": "Empty"})

    delete()
    expect("share_offsets", {"offsets": []})
    group.join().expect("a", "b", "c")


CELLS = {"queues: group settings": settings}
KADM_CELLS = {"queues: describe, reset and delete offsets": offsets}
