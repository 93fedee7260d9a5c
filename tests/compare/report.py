"""From samples to one table: medians, ranges and ratios, as JSON and as Markdown.

A ratio above 1 means that Floe is better, whatever the unit.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Literal, TypedDict

# Kafka acknowledges before it syncs; "kafka_synced" is the same broker with flush.messages=1.
System = Literal["floe", "kafka", "kafka_synced"]
# Of all other units less is better.
MORE_IS_BETTER = ("records/s",)


@dataclass(frozen=True)
class Sample:
    """One figure of one round; processor time and memory are those of the three nodes."""

    workload: str
    unit: str
    system: System
    value: float
    cpu_s_per_gb: float | None = None
    memory_mb: float | None = None


class Pair(TypedDict):
    floe: float | None
    kafka: float | None
    ratio: float | None


class Row(TypedDict):
    workload: str
    unit: str
    floe: float | None
    kafka: float | None
    ratio: float | None
    floe_range: list[float]
    kafka_range: list[float]
    kafka_synced: float | None
    kafka_synced_range: list[float]
    ratio_synced: float | None
    cpu_s_per_gb: Pair
    memory_mb: Pair


class Report(TypedDict):
    rows: list[Row]
    floe_version: str
    kafka_version: str
    date: str
    machine: str
    rounds: int
    # What other programs took of the processors while something was written.
    others_percent: list[float]
    records_missing_or_double: dict[str, int]
    failures: list[str]


def ratio(unit: str, floe: float | None, kafka: float | None) -> float | None:
    if not floe or not kafka:
        return None
    return floe / kafka if unit in MORE_IS_BETTER else kafka / floe


def _median(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _range(values: Sequence[float]) -> list[float]:
    return [min(values), max(values)] if values else []


def _pair(unit: str, floe: Iterable[float | None], kafka: Iterable[float | None]) -> Pair:
    ours, theirs = _median(floe), _median(kafka)
    return {"floe": ours, "kafka": theirs, "ratio": ratio(unit, ours, theirs)}


def _row(workload: str, unit: str, samples: list[Sample]) -> Row:
    def of(system: System) -> list[Sample]:
        return [sample for sample in samples if sample.system == system]

    floe, kafka, synced = ([sample.value for sample in of(system)] for system in ("floe", "kafka", "kafka_synced"))
    return {
        "workload": workload,
        "unit": unit,
        **_pair(unit, floe, kafka),
        "floe_range": _range(floe),
        "kafka_range": _range(kafka),
        "kafka_synced": _median(synced),
        "kafka_synced_range": _range(synced),
        "ratio_synced": ratio(unit, _median(floe), _median(synced)),
        "cpu_s_per_gb": _pair(
            "s/GB", (one.cpu_s_per_gb for one in of("floe")), (one.cpu_s_per_gb for one in of("kafka"))
        ),
        "memory_mb": _pair("MB", (one.memory_mb for one in of("floe")), (one.memory_mb for one in of("kafka"))),
    }


def rows(samples: Sequence[Sample]) -> list[Row]:
    """In the order in which the workloads were first measured."""
    names = dict.fromkeys((sample.workload, sample.unit) for sample in samples)
    return [_row(*name, [sample for sample in samples if (sample.workload, sample.unit) == name]) for name in names]


def _number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def _cell(middle: float | None, spread: list[float]) -> str:
    if len(set(spread)) < 2:
        return _number(middle)
    return f"{_number(middle)} ({_number(spread[0])} to {_number(spread[1])})"


def _both(pair: Pair) -> str:
    if pair["floe"] is None and pair["kafka"] is None:
        return ""
    return f"{_number(pair['floe'])} / {_number(pair['kafka'])}"


def _ratio(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:.2f}" if value < 10 else f"{value:,.0f}"


HEADER = (
    "workload",
    "unit",
    "Floe",
    "Kafka",
    "ratio",
    "Kafka, synced",
    "ratio",
    "CPU s/GB, Floe / Kafka",
    "memory MB, Floe / Kafka",
)


def markdown(report: Report) -> str:
    lines = ["| " + " | ".join(HEADER) + " |", "|" + "---|" * len(HEADER)]
    for row in report["rows"]:
        has_synced = row["kafka_synced"] is not None
        cells = [
            row["workload"],
            row["unit"],
            _cell(row["floe"], row["floe_range"]),
            _cell(row["kafka"], row["kafka_range"]),
            f"**{_ratio(row['ratio'])}**" if row["ratio"] else "-",
            _cell(row["kafka_synced"], row["kafka_synced_range"]) if has_synced else "",
            _ratio(row["ratio_synced"]) if has_synced else "",
            _both(row["cpu_s_per_gb"]),
            _both(row["memory_mb"]),
        ]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join([*lines, "", caption(report)]) + "\n"


def caption(report: Report) -> str:
    """How, where and when the table was measured, and what went wrong."""
    times = "1 round" if report["rounds"] == 1 else f"median (range) of {report['rounds']} rounds"
    sentences = [
        f"{report['date']}, {report['machine']}; Floe {report['floe_version']}, Apache Kafka {report['kafka_version']}; {times}."
    ]
    if others := report["others_percent"]:
        sentences.append(
            f"Other programs used {_number(median(others))} % of the CPU time, and at most {_number(max(others))} %."
        )
    wrong = {system: count for system, count in report["records_missing_or_double"].items() if count}
    sentences += [f"**{count:,} records of {system} were missing or duplicated.**" for system, count in wrong.items()]
    if not wrong:
        sentences.append("No record was missing or duplicated.")
    sentences += [f"Failed: {failure}." for failure in report["failures"]]
    return " ".join(sentences)
