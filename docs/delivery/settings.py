"""The example's addresses. Environment variables override them, and the defaults suit `floe dev`."""

import os
from pathlib import Path

SOURCES = Path(__file__).resolve().parent
DATA = Path("delivery-data")

BOOTSTRAP_SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "localhost:9092")
SHOP_PORT = int(os.environ.get("SHOP_PORT", "8000"))
APPS_PORT = int(os.environ.get("APPS_PORT", "9792"))
# Without a URL of PostgreSQL, the consumers use an SQLite file.
DATABASE_URL = os.environ.get("DATABASE_URL")
