"""Runs the manual's code blocks that are marked `tutorial`, in reading order, against one `floe dev`.

Only the addresses are replaced. Every command must succeed.
A `console` block is a transcript, in which each command must print exactly the lines that follow it.
`scripts/test-fixtures tutorial` provides `floe` on the PATH and confluent-kafka.
"""

import os
import re
import subprocess
import sys

from launcher import ROOT, DevCluster

PAGES = ["README.md", "docs/getting-started.md", "docs/transactions.md", "docs/tables.md"]
BLOCK = re.compile(r"^```(sh|console|python) tutorial\n(.*?)^```$", re.MULTILINE | re.DOTALL)
TIMEOUT_S = 120


def run(command: list[str], server: str, stderr: int | None = None) -> str:
    environment = {**os.environ, "FLOE_SERVER": server}
    return subprocess.check_output(command, env=environment, stdin=subprocess.DEVNULL, stderr=stderr, text=True, timeout=TIMEOUT_S)


def run_transcript(page: str, transcript: str, server: str) -> None:
    assert transcript.startswith("$ "), f"{page}: a transcript does not begin with a command"
    for exchange in re.split(r"^\$ ", transcript, flags=re.MULTILINE)[1:]:
        line, _, expected = exchange.partition("\n")
        output = run(["bash", "-o", "pipefail", "-c", line], server, stderr=subprocess.STDOUT)
        assert output == expected, f"{page}: {line!r} printed {output!r}"


def run_page(page: str, kafka: str, server: str) -> None:
    blocks = BLOCK.findall((ROOT / page).read_text())
    assert blocks, f"{page} has no tutorial block"
    for language, code in blocks:
        if language == "console":
            run_transcript(page, code, server)
            continue
        if language == "python":
            assert "localhost:9092" in code, f"{page}: a program does not use the Kafka address of floe dev"
            run([sys.executable, "-c", code.replace("localhost:9092", kafka)], server)
            continue
        for line in code.splitlines():
            run(["bash", "-o", "pipefail", "-c", line], server)


def main() -> None:
    floe = DevCluster("floe")
    try:
        for page in PAGES:
            run_page(page, ",".join(floe.kafka), floe.server)
    finally:
        floe.stop()


if __name__ == "__main__":
    main()
