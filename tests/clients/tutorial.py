"""Runs the manual's code blocks that are marked `tutorial`, in reading order, against one `floe dev`.

Only the addresses are replaced. Every command must succeed, and one with the comment `# prints TEXT` must print that text.
`scripts/test-fixtures tutorial` provides `floe` on the PATH and confluent-kafka.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGES = ["README.md", "docs/getting-started.md", "docs/transactions.md", "docs/tables.md"]
BLOCK = re.compile(r"^```(sh|python) tutorial\n(.*?)^```$", re.MULTILINE | re.DOTALL)
TIMEOUT_S = 120


def run(command: list[str], server: str) -> str:
    environment = {**os.environ, "FLOE_SERVER": server}
    return subprocess.check_output(command, env=environment, stdin=subprocess.DEVNULL, text=True, timeout=TIMEOUT_S)


def run_page(page: str, kafka: str, server: str) -> None:
    blocks = BLOCK.findall((ROOT / page).read_text())
    assert blocks, f"{page} has no tutorial block"
    for language, code in blocks:
        if language == "python":
            assert "localhost:9092" in code, f"{page}: a program does not use the Kafka address of floe dev"
            run([sys.executable, "-c", code.replace("localhost:9092", kafka)], server)
            continue
        for line in code.splitlines():
            output = run(["bash", "-o", "pipefail", "-c", line], server)
            _, _, expected = line.partition("# prints ")
            assert expected in output, f"{page}: {line!r} printed {output!r}"


def main() -> None:
    with subprocess.Popen(["floe", "dev", "--free-ports", "-o", "json"], stdout=subprocess.PIPE) as floe:
        try:
            assert floe.stdout is not None
            addresses = json.loads(floe.stdout.readline())
            for page in PAGES:
                run_page(page, addresses["kafka"], addresses["server"])
        finally:
            floe.terminate()


if __name__ == "__main__":
    main()
