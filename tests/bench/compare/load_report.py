"""The table of the load generator's workloads: one column for each system.

Every ratio is Floe's median divided by that of the other system, whatever the unit.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import NotRequired, TypedDict

from . import cells
from .generator import Result
from .systems import LABELS
from .threads import Costs, ThreadRow


@dataclass(frozen=True)
class Figure:
    name: str
    unit: str
    value: float | None


@dataclass
class Requests:
    """The requests of one measurement, including its warm-up. Unanswered requests count as failed."""

    sent: int = 0
    failed: int = 0
    errors: Counter[str] = field(default_factory=Counter)

    def add(self, result: Result) -> None:
        self.sent += result["requests"]
        self.failed += result["failed"] + result["unanswered"]
        self.errors += Counter(result["errors"])
        self.errors += Counter({"no response": result["unanswered"], "connection lost": result["lost_connections"]})


@dataclass(frozen=True)
class Measurement:
    """One workload on one system in one round."""

    key: str
    workload: str
    system: str
    figures: Sequence[Figure]
    requests: Requests
    threads: Costs = field(default_factory=dict)


class Cell(TypedDict):
    median: float | None
    values: list[float]
    ratio: float | None
    requests: int
    failed_requests: int
    errors: list[str]


class LoadRow(TypedDict):
    key: str
    workload: str
    figure: str
    unit: str
    systems: dict[str, Cell]


class LoadReport(TypedDict):
    rows: list[LoadRow]
    # The version of each system that has one.
    versions: dict[str, str]
    rounds: int
    seconds: float
    discarded: int
    abandoned: int
    # Reports of earlier versions lack these.
    warm_seconds: NotRequired[float | None]
    threads: NotRequired[list[ThreadRow]]


def _cell(name: str, measurements: Sequence[Measurement]) -> Cell:
    figures = [figure for one in measurements for figure in one.figures if figure.name == name]
    values = [figure.value for figure in figures if figure.value is not None]
    errors: Counter[str] = sum((one.requests.errors for one in measurements), Counter())
    return {
        "median": median(values) if values else None,
        "values": values,
        "ratio": None,
        "requests": sum(one.requests.sent for one in measurements),
        "failed_requests": sum(one.requests.failed for one in measurements),
        "errors": [error for error, _ in errors.most_common()],
    }


def _row(figure: Figure, measurements: Sequence[Measurement], planned: Sequence[str]) -> LoadRow:
    systems = {system: _cell(figure.name, [one for one in measurements if one.system == system]) for system in planned}
    floe = systems["floe"]["median"] if "floe" in systems else None
    for system, cell in systems.items():
        other = cell["median"]
        if system != "floe" and floe and other and min(floe, other) > 0:
            cell["ratio"] = floe / other
    first = measurements[0]
    return {"key": first.key, "workload": first.workload, "figure": figure.name, "unit": figure.unit, "systems": systems}


def rows(measurements: Sequence[Measurement], planned: Mapping[str, Sequence[str]]) -> list[LoadRow]:
    """One row for each figure of each measured workload.

    `planned` lists the systems of each workload. A system whose measurements all failed still gets a cell.
    """
    by_key = {key: [one for one in measurements if one.key == key] for key in planned}
    return [_row(figure, found, planned[key]) for key, found in by_key.items() if found for figure in found[0].figures]


def _text(cell: Cell | None, rounds: int) -> str:
    if cell is None:
        return ""
    middle, values = cell["median"], cell["values"]
    words = [cells.number(middle)]
    if middle and len(values) > 1:
        words.append(f"±{(max(values) - min(values)) / 2 / abs(middle):.0%}")
    elif not middle and any(values):
        words.append(f"(up to {cells.number(max(values))})")
    if len(values) < rounds:
        words.append(f"[{len(values)} of {rounds} rounds]")
    if cell["ratio"]:
        words.append(f"(**{cells.ratio(cell['ratio'])}×**)")
    if cell["failed_requests"]:
        words.append("†")
    return " ".join(words)


def _failed(row: LoadRow) -> str:
    return "; ".join(
        f"† {LABELS[system]}: {cell['failed_requests']:,} of {cell['requests']:,} ({', '.join(cell['errors'])})"
        for system, cell in row["systems"].items()
        if cell["failed_requests"]
    )


def table(report: LoadReport) -> str:
    """Only the first row of a workload names it and lists its failed requests. The other rows refer to them with †."""
    systems = [system for system in LABELS if any(system in row["systems"] for row in report["rows"])]
    lines, previous = [], ""
    for row in report["rows"]:
        is_first, previous = row["key"] != previous, row["key"]
        lines.append(
            [
                row["workload"] if is_first else "",
                f"{row['figure']}, {row['unit']}",
                *(_text(row["systems"].get(system), report["rounds"]) for system in systems),
                (_failed(row) or "none") if is_first else "",
            ]
        )
    return cells.table(["workload", "figure", *(LABELS[system] for system in systems), "failed requests"], lines)
