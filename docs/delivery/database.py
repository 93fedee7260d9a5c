"""Connects to PostgreSQL or SQLite. The example's SQL works in both, with `?` for parameters."""

import sqlite3
import sys
from collections.abc import Sequence
from typing import Any

from settings import DATA, DATABASE_URL


class Database:
    def __init__(self) -> None:
        self.connection: Any
        if DATABASE_URL:
            import psycopg

            try:
                self.connection = psycopg.connect(DATABASE_URL)
            except psycopg.Error as error:
                sys.exit(f"Check DATABASE_URL, and that PostgreSQL is running: {error}")
        else:
            self.connection = sqlite3.connect(DATA / "delivery.db", timeout=60)

    def execute(self, sql: str, parameters: Sequence[object] = ()) -> Any:
        """Runs a statement in the current transaction, and returns its cursor."""
        return self.connection.execute(sql.replace("?", "%s") if DATABASE_URL else sql, parameters)

    def commit(self) -> None:
        self.connection.commit()
