"""The CPU time of Floe's threads, by name, which shows what would limit a node that has many cores."""

from collections.abc import Sequence
from statistics import median
from typing import TypedDict

from . import cells
from .clusters import NODES
from .generator import Result
from .systems import LABELS

# Each takes the median of the rounds in which a thread of that name ran.
COLUMNS = {
    "threads": "threads",
    "cpu_s_per_gb": "CPU, s/GB",
    "cpu_us_per_request": "CPU, µs/request",
    "limit_gb_per_s": "limit, GB/s",
    "limit_requests_per_s": "limit, requests/s",
}
EXPLANATION = (
    "The figures are those of one node, for the records and produce requests that it stores as leader or follower. "
    "A limit is the rate at which the busiest of these threads would fill one core. It is an extrapolation, and does "
    "not apply to a pool that grows with the number of cores."
)

# The figures of `COLUMNS` for each name of a thread.
Costs = dict[str, dict[str, float]]


class ThreadRow(TypedDict):
    workload: str
    system: str
    thread: str
    figures: dict[str, float]


def costs(result: Result) -> Costs:
    gb_per_s, requests_per_s = result["mb_per_s"] / 1000, result["requests_per_s"]
    if not gb_per_s or not requests_per_s:
        return {}
    return {
        name: {
            "threads": group["threads"] / len(NODES),
            "cpu_s_per_gb": group["cores"] / len(NODES) / gb_per_s,
            "cpu_us_per_request": group["cores"] / len(NODES) / requests_per_s * 1e6,
            "limit_gb_per_s": gb_per_s / group["busiest_cores"],
            "limit_requests_per_s": requests_per_s / group["busiest_cores"],
        }
        for name, group in result["threads"].items()
    }


def rows(workload: str, system: str, rounds: Sequence[Costs]) -> list[ThreadRow]:
    """The most expensive threads come first."""
    found: list[ThreadRow] = []
    for name in sorted({name for one in rounds for name in one}):
        figures = {column: median(one[name][column] for one in rounds if name in one) for column in COLUMNS}
        found.append({"workload": workload, "system": system, "thread": name, "figures": figures})
    return sorted(found, key=lambda row: -row["figures"]["cpu_s_per_gb"])


def markdown(found: Sequence[ThreadRow]) -> str:
    lines = [
        [row["workload"], LABELS[row["system"]], row["thread"], *(cells.number(row["figures"][key]) for key in COLUMNS)]
        for row in found
    ]
    return f"{cells.table(['workload', 'system', 'thread', *COLUMNS.values()], lines)}\n\n{EXPLANATION}\n"
