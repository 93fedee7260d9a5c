"""The messages of a run, on stdout and in the files of its directory."""

import contextlib
import logging
import os
import sys
import time
from collections.abc import Mapping
from logging.handlers import RotatingFileHandler
from pathlib import Path

LOG_BYTES_MAX = 16 << 20

_begun = time.monotonic()
_events = logging.getLogger("events")


def log_to(directory: Path) -> None:
    """The events go to one file, and the clients' messages to another. Like the nodes' logs, they are in UTC."""
    _events.propagate = False
    for logger, name in ((_events, "events.log"), (logging.getLogger(), "clients.log")):
        formatter = logging.Formatter("%(asctime)s %(message)s")
        formatter.converter = time.gmtime
        handler = RotatingFileHandler(directory / name, maxBytes=LOG_BYTES_MAX, backupCount=1)
        handler.setFormatter(formatter)
        logger.addHandler(handler)
        logger.setLevel(logging.INFO)


def say(text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - _begun), 60)
    conclude(f"{minutes:3}:{seconds:02} {text}")


def conclude(line: str) -> None:
    """Prints a line without a time, as scripts/test needs for its totals."""
    _events.info(line)
    # Ctrl-C also ends the reader of the output, which must not disturb the cleanup.
    with contextlib.suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), f"{line}\n".encode())


def listing(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{what}: {count:,}" for what, count in sorted(counts.items()))
