"""The code blocks of docs/live-tracking.md."""

import re
from dataclasses import dataclass

from launcher import ROOT


@dataclass(frozen=True)
class Block:
    language: str
    text: str


def blocks(replacements: dict[str, str]) -> list[Block]:
    text = (ROOT / "docs/live-tracking.md").read_text()
    for example in replacements:
        assert example in text, f"the guide does not contain {example}"

    text = re.sub("|".join(map(re.escape, replacements)), lambda found: replacements[found[0]], text)
    return [Block(*found) for found in re.findall(r"```(\w+)\n(.*?)```", text, re.DOTALL)]
