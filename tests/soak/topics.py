"""The topics of a soak. Each topic that the writer fills is read by a consumer group of the same name."""

from .ledger import Place

# The groups of these two topics use the protocol that they are named after.
CLASSIC, CONSUMER = "classic", "consumer"
# Transactions copy each record of the first topic to the same partition of the second.
ORDERS, COPIES = "orders", "copies"
WRITTEN = (CLASSIC, CONSUMER, ORDERS)
TRANSACTIONAL_PARTITIONS = 6


def partition_counts(partitions: int) -> dict[str, int]:
    plain = partitions - 2 * TRANSACTIONAL_PARTITIONS
    return {CLASSIC: plain // 2, CONSUMER: plain - plain // 2, ORDERS: TRANSACTIONAL_PARTITIONS, COPIES: TRANSACTIONAL_PARTITIONS}


def places(partitions: int) -> list[Place]:
    return [Place(topic, partition) for topic, count in partition_counts(partitions).items() for partition in range(count)]
