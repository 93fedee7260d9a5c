"""The consumer group `history` stores each position in a database, exactly once.

Both the phone and the group can repeat a position. The primary key identifies it, so the database ignores each repetition.
"""

from broker import consume_positions
from database import Database
from position import Position

database = Database()
database.execute("""
    CREATE TABLE IF NOT EXISTS positions (
        delivery text, sender text, sequence bigint, courier text, taken timestamptz,
        lat double precision, lon double precision, speed_kmh double precision,
        PRIMARY KEY (delivery, sender, sequence)
    )
""")
database.commit()


def store(positions: list[Position]) -> None:
    for position in positions:
        # PostgreSQL's text cannot hold a null character. Escaping keeps different senders apart.
        sender = position.sender.replace("\\", "\\\\").replace("\0", "\\0")

        identity = [position.delivery, sender, position.sequence]
        details = [position.courier, position.taken().isoformat(), position.lat, position.lon, position.speed_kmh]
        database.execute("INSERT INTO positions VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING", identity + details)

    database.commit()


consume_positions("history", store)
