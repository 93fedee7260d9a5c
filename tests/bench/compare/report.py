"""The report of a run, as JSON and as Markdown, and the table of the Java client's workloads.

In that table, a ratio above 1 means that Floe is better, whatever the unit.
"""

import re
from collections.abc import Iterable, Sequence
from copy import deepcopy
from dataclasses import dataclass
from statistics import median
from typing import Literal, NotRequired, TypedDict

from . import cells, load_report, steal, volumes
from .load_report import LoadReport
from .systems import KAFKA_WARM_UP_FACTOR

PRODUCTS = {"floe": "Floe", "baseline": "baseline Floe", "kafka": "Apache Kafka", "nats": "NATS", "nats_synced": "NATS"}
# Of all other units less is better.
MORE_IS_BETTER = ("records/s", "transactions/s", "% of their rate")
# The tables with one column for each system, and what their nodes run on.
LoadTable = Literal["production", "traffic", "load", "disk"]
HARDWARE: dict[LoadTable, str] = {
    "production": f"Kafka warms up {KAFKA_WARM_UP_FACTOR} times as long. "
    "All nodes, the clients and the relay share these processors and one disk.",
    "traffic": "All nodes and the clients share these processors and one disk.",
    "load": "All nodes and the load generator share these processors and one disk.",
    "disk": "All nodes and the load generator share these processors. "
    f"Each node has its own volume of {volumes.MB_PER_S} MB/s unless a row says otherwise, "
    f"with {volumes.WRITE_DELAY_MS} ms per write.",
}


@dataclass(frozen=True)
class Sample:
    """One figure of one round; processor time and memory are those of the three nodes."""

    workload: str
    unit: str
    # One of systems.BROKERS, or "kafka_synced", which is Kafka with flush.messages=1.
    system: str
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
    # Only if a baseline was measured.
    baseline: NotRequired[float | None]
    baseline_range: NotRequired[list[float]]
    ratio_baseline: NotRequired[float | None]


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
    # Reports of earlier versions lack these. Like "rows" and "rounds", the first three describe the Java client's table.
    versions: NotRequired[dict[str, str]]
    discarded: NotRequired[int]
    abandoned: NotRequired[int]
    production: NotRequired[LoadReport]
    traffic: NotRequired[LoadReport]
    load: NotRequired[LoadReport]
    disk: NotRequired[LoadReport]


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
    def of(system: str) -> list[Sample]:
        return [sample for sample in samples if sample.system == system]

    floe, kafka, synced = ([sample.value for sample in of(system)] for system in ("floe", "kafka", "kafka_synced"))
    medians = _pair(unit, floe, kafka)
    row: Row = {
        "workload": workload,
        "unit": unit,
        "floe": medians["floe"],
        "kafka": medians["kafka"],
        "ratio": medians["ratio"],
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
    if baseline := [sample.value for sample in of("baseline")]:
        row["baseline"], row["baseline_range"] = median(baseline), _range(baseline)
        row["ratio_baseline"] = ratio(unit, row["floe"], median(baseline))
    return row


def rows(samples: Sequence[Sample]) -> list[Row]:
    """In the order in which the workloads were first measured."""
    names = dict.fromkeys((sample.workload, sample.unit) for sample in samples)
    return [_row(*name, [sample for sample in samples if (sample.workload, sample.unit) == name]) for name in names]


def _cell(middle: float | None, spread: list[float]) -> str:
    if len(set(spread)) < 2:
        return cells.number(middle)
    return f"{cells.number(middle)} ({cells.number(spread[0])} to {cells.number(spread[1])})"


def _both(pair: Pair) -> str:
    if pair["floe"] is None and pair["kafka"] is None:
        return ""
    return f"{cells.number(pair['floe'])} / {cells.number(pair['kafka'])}"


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


def java_markdown(report: Report) -> str:
    has_baseline = any("baseline" in row for row in report["rows"])
    lines = []
    for row in report["rows"]:
        has_synced = row["kafka_synced"] is not None
        line = [
            row["workload"],
            row["unit"],
            _cell(row["floe"], row["floe_range"]),
            _cell(row["kafka"], row["kafka_range"]),
            f"**{cells.ratio(row['ratio'])}**" if row["ratio"] else "-",
            _cell(row["kafka_synced"], row["kafka_synced_range"]) if has_synced else "",
            cells.ratio(row["ratio_synced"]) if has_synced else "",
            _both(row["cpu_s_per_gb"]),
            _both(row["memory_mb"]),
        ]
        if has_baseline:
            line += [_cell(row.get("baseline"), row.get("baseline_range", [])), cells.ratio(row.get("ratio_baseline"))]
        lines.append(line)
    times = "1 round" if report["rounds"] == 1 else f"median (range) of {report['rounds']} rounds"
    versions = report.get("versions", {"floe": report["floe_version"], "kafka": report["kafka_version"]})
    sentences = [_setting(report, versions, times)]
    if others := report["others_percent"]:
        typical, most = cells.number(median(others)), cells.number(max(others))
        sentences.append(f"Other programs used {typical} % of the CPU time, and at most {most} %.")
    if report.get("discarded"):
        sentences.append(steal.sentence())
    if abandoned := report.get("abandoned"):
        sentences.append(f"**Missing measurements: {abandoned}.**")
    table = cells.table((*HEADER, "baseline", "ratio") if has_baseline else HEADER, lines)
    return f"{table}\n\n{' '.join([*sentences, *_problems(report)])}\n"


def load_markdown(report: Report, table: LoadTable) -> str:
    load = report[table]
    warm_up = f" after a warm-up of {warm:g} s" if (warm := load.get("warm_seconds")) else ""
    times = "1 round" if load["rounds"] == 1 else f"median of {load['rounds']} rounds ± half of their range"
    has_factors = any(cell["ratio"] for row in load["rows"] for cell in row["systems"].values())
    sentences = [
        _setting(report, load["versions"], f"{times}; {load['seconds']:g} s per measurement{warm_up}"),
        HARDWARE[table],
        *(["A factor in parentheses is Floe's figure divided by that column's."] if has_factors else []),
        *([steal.sentence()] if table in ("traffic", "load") else []),
        *_problems(report),
    ]
    return f"{load_report.table(load)}\n\n{' '.join(sentences)}\n"


def markdown(report: Report) -> str:
    """The tables that the report contains."""
    tables = [load_markdown(report, table) for table in HARDWARE if table in report]
    if report["rows"] or not tables:
        tables.append(java_markdown(report))
    return "\n".join(tables)


def without_baseline(report: Report) -> Report:
    """Returns a copy for publication, in which nothing refers to the baseline."""
    report = deepcopy(report)
    report.get("versions", {}).pop("baseline", None)
    report["records_missing_or_double"].pop("baseline", None)
    report["failures"] = [one for one in report["failures"] if not re.match(r"round \d+, baseline,", one)]

    for row in report["rows"]:
        if "baseline" in row:
            del row["baseline"], row["baseline_range"], row["ratio_baseline"]

    for load in (report[table] for table in HARDWARE if table in report):
        load["versions"].pop("baseline", None)
        for load_row in load["rows"]:
            load_row["systems"].pop("baseline", None)

    return report


def _setting(report: Report, versions: dict[str, str], times: str) -> str:
    products = ", ".join(dict.fromkeys(f"{PRODUCTS[system]} {version}" for system, version in versions.items()))
    return "; ".join(filter(None, [f"{report['date']}, {report['machine']}", products, times])) + "."


def _problems(report: Report) -> list[str]:
    wrong = {system: count for system, count in report["records_missing_or_double"].items() if count}
    sentences = [f"**{count:,} records of {system} were missing or duplicated.**" for system, count in wrong.items()]
    if not wrong:
        sentences.append("No record was missing or duplicated.")
    return sentences + [f"Failed: {failure}." for failure in report["failures"]]
