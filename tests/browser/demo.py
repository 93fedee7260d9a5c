"""`floe demo` as a user starts it."""

import json
import re
import signal
import subprocess
import threading
from types import TracebackType
from typing import Any

LIMIT_S = 90


class Demo:
    """A running demo whose map is at `url`."""

    def __init__(self, binary: str, *options: str) -> None:
        command = [binary, "demo", "--map", "127.0.0.1:0", "-o", "json", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.said: list[str] = []
        self.url = self._url()
        # It must never wait for a reader of its progress.
        self.rest = threading.Thread(target=self._listen, daemon=True)
        self.rest.start()

    def _url(self) -> str:
        assert self.process.stderr
        for line in self.process.stderr:
            self.said.append(line)
            if found := re.match(r"map  (http\S+)", line):
                return found[1]
        raise AssertionError("".join(self.said))

    def _listen(self) -> None:
        assert self.process.stderr
        self.said.extend(self.process.stderr)

    def interrupt(self) -> None:
        """Ctrl-C: the couriers stop, and the demo judges its run."""
        self.process.send_signal(signal.SIGINT)

    def report(self) -> dict[str, Any]:
        assert self.process.stdout
        report: dict[str, Any] = json.loads(self.process.stdout.read())
        self.process.wait(LIMIT_S)
        return report

    def __enter__(self) -> Demo:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait(LIMIT_S)
        self.rest.join(LIMIT_S)
        for stream in (self.process.stdout, self.process.stderr):
            if stream:
                stream.close()
