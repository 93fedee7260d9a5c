"""The systems that can be compared, and the order of their turns."""

from collections.abc import Sequence

# In the order of the table's columns. "baseline" is a second binary of Floe.
LABELS = {
    "floe": "Floe",
    "baseline": "baseline",
    "floor": "floor",
    "kafka": "Kafka",
    "nats": "NATS",
    "nats_synced": "NATS, synced",
}
FLOES = ("floe", "baseline")
# These implement Kafka's protocol.
BROKERS = (*FLOES, "kafka")
NATS = ("nats", "nats_synced")
# Beside Floe, only the clients' JVM has to compile its code. Beside Kafka, four JVMs do so on the same processors.
KAFKA_WARM_UP_FACTOR = 3


def in_turns(systems: Sequence[str], round_number: int) -> list[str]:
    """Reverses the order in even rounds, so that a machine that becomes slower or faster favours no system."""
    return list(systems if round_number % 2 else reversed(systems))
