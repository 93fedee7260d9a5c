"""A courier's position, and how to read it from a record."""

import json
import math
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from confluent_kafka import Message
from settings import SOURCES

METERS_PER_DEGREE = 111_200
# Every order goes to the end of the same route. A real shop looks up each delivery's address.
DOOR = json.loads((SOURCES / "public/route.json").read_text())[-1]


@dataclass(frozen=True)
class Position:
    delivery: str
    courier: str
    # The sender is one run of the courier's app, which numbers its positions. A retry has the same sender and sequence.
    sender: str
    sequence: int
    taken_ms: int
    lat: float
    lon: float
    speed_kmh: float | None

    def taken(self) -> datetime:
        return datetime.fromtimestamp(self.taken_ms / 1000, UTC)

    def meters_to_door(self) -> float:
        north = self.lat - DOOR["lat"]
        east = (self.lon - DOOR["lon"]) * math.cos(math.radians(self.lat))
        return math.hypot(north, east) * METERS_PER_DEGREE


def parse(record: Message) -> Position:
    """Raises an error for anything but a position. The token vouches for the key and the courier, but the phone chooses the rest."""
    headers = {name: value.decode() for name, value in dict(record.headers() or []).items() if isinstance(value, bytes)}
    value = json.loads(record.value() or b"")
    if not (is_within(value["lat"], -90, 90) and is_within(value["lon"], -180, 180)):
        raise ValueError("the coordinates are invalid")

    return Position(
        delivery=(record.key() or b"").decode(),
        courier=headers["floe.app.user"],
        sender=headers["floe.app.sender"],
        sequence=int(headers["floe.app.sequence"]),
        taken_ms=int(headers["floe.app.taken_ms"]),
        lat=value["lat"],
        lon=value["lon"],
        # Some phones report an unknown speed as -1.
        speed_kmh=value["speed_kmh"] if is_within(value.get("speed_kmh"), 0, 300) else None,
    )


def is_within(value: Any, lowest: float, highest: float) -> bool:
    return type(value) in (int, float) and bool(lowest <= value <= highest)
