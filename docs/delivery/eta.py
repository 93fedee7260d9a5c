"""The consumer group `eta` turns each position into the delivery's current state, with an estimated time of arrival."""

from broker import Publisher, consume_positions
from position import Position

# The progress along a straight line to the door, allowing for corners and traffic lights.
METERS_PER_SECOND = 5

deliveries = Publisher("deliveries")


def estimate(positions: list[Position]) -> None:
    for position in positions:
        state = {"lat": position.lat, "lon": position.lon, "eta_s": round(position.meters_to_door() / METERS_PER_SECOND)}

        # With these headers, the customer's watch skips outdated and repeated positions, and knows their age.
        deliveries.send(
            position.delivery,
            state,
            headers={
                "floe.app.sender": position.sender,
                "floe.app.sequence": str(position.sequence),
                "floe.app.taken_ms": str(position.taken_ms),
            },
        )

    deliveries.flush()


consume_positions("eta", estimate)
