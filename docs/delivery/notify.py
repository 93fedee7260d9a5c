"""The consumer group `notify` tells each customer how far the courier has come.

A delivery's notifications are sent in order, because its positions share a partition, which has one consumer at a time.
The database counts the notifications that were sent, so a late or repeated position sends nothing.
"""

import math

from broker import Publisher, consume_positions
from database import Database
from position import Position

# Each notification is due within this many meters of the door.
STEPS = {"Your courier is on the way": math.inf, "Your courier is almost there": 150, "Your courier has arrived": 15}

notifications = Publisher("notifications")
database = Database()
database.execute("CREATE TABLE IF NOT EXISTS notified (delivery text, step integer, PRIMARY KEY (delivery, step))")
database.commit()


def notify(positions: list[Position]) -> None:
    for position in positions:
        due = [text for text, meters in STEPS.items() if position.meters_to_door() <= meters]
        [sent] = database.execute("SELECT count(*) FROM notified WHERE delivery = ?", [position.delivery]).fetchone()

        # After a tunnel, several notifications can be due at once.
        for step in range(sent, len(due)):
            send(position.delivery, due[: step + 1])
            database.execute("INSERT INTO notified VALUES (?, ?) ON CONFLICT DO NOTHING", [position.delivery, step])
            database.commit()

    database.commit()


def send(delivery: str, texts: list[str]) -> None:
    """Call your provider of push messages here. A crash can repeat the last call, so give it an idempotency key."""
    # A watch may skip records, so each one has all notifications so far.
    notifications.send(delivery, texts)
    notifications.flush()
    print(f"To the customer of {delivery}: {texts[-1]}")


consume_positions("notify", notify)
