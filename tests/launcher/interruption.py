"""Ctrl-C and SIGTERM: both end a test or a measurement through its clean-up, and neither interrupts that."""

import contextlib
import signal
from collections.abc import Iterator
from types import FrameType

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class Interrupted(BaseException):
    """Not an Exception: a failed workload is noted, an interruption ends all."""

    def __init__(self, number: int) -> None:
        super().__init__(signal.Signals(number).name)
        self.exit_code = 128 + number


def _interrupt(number: int, _frame: FrameType | None) -> None:
    raise Interrupted(number)


def listen() -> None:
    for each in SIGNALS:
        signal.signal(each, _interrupt)


@contextlib.contextmanager
def held_back() -> Iterator[None]:
    """What arrives meanwhile takes effect at the end."""
    arrived: list[int] = []
    before = {each: signal.signal(each, lambda number, _frame: arrived.append(number)) for each in SIGNALS}
    try:
        yield
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)
    if arrived:
        signal.raise_signal(arrived[0])
