"""Measures, or takes what was measured, and shows it; scripts/bench compare starts it."""

import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from launcher import Unavailable, interruption

from . import plot, queues, threads
from .options import NAME, parse
from .report import LoadTable, Report, java_markdown, load_markdown, markdown, without_baseline
from .rounds import PLOT, RESULTS, Comparison, alone
from .testbed import FAILURES, say

JAVA_MARKS = ("<!-- scripts/compare --write fills this in -->", "<!-- end of scripts/compare -->")
LOAD_MARKS = ("<!-- scripts/compare --table load --write fills this in -->", "<!-- end of the load generator's table -->")
DISK_MARKS = ("<!-- scripts/compare --table disk --write fills this in -->", "<!-- end of the slow volumes' table -->")
QUEUE_MARKS = ("<!-- scripts/compare --table queues --write fills this in -->", "<!-- end of the queues' table -->")
MARKS: dict[LoadTable, tuple[str, str]] = {
    "production": ("<!-- scripts/compare --table production --write fills this in -->", "<!-- end of the production table -->"),
    "traffic": ("<!-- scripts/compare --table traffic --write fills this in -->", "<!-- end of the traffic table -->"),
    "load": LOAD_MARKS,
    "disk": DISK_MARKS,
}
# The manual summarizes this page. The synthetic workloads stand beside their descriptions instead.
RESULTS_PAGE = "tests/bench/results.md"
PAGES: dict[LoadTable, str] = {
    "production": RESULTS_PAGE,
    "traffic": "tests/bench/README.md",
    "load": "tests/bench/README.md",
    "disk": RESULTS_PAGE,
}


def _replace(page: Path, marks: tuple[str, str], content: str) -> None:
    begin, end = marks
    before, _, rest = page.read_text().partition(begin)
    _, found, after = rest.partition(end)
    if not found:
        raise Unavailable(f"{page} lacks the lines {begin} and {end}")
    page.write_text(f"{before}{begin}\n{content}\n{end}{after}")


def write_docs(root: Path, report: Report) -> None:
    """Replaces the tables for which the report has rows, and keeps the others."""
    report = without_baseline(report)

    for table, marks in MARKS.items():
        if table in report and report[table]["rows"]:
            _replace(root / PAGES[table], marks, load_markdown(report, table))

    java, shared = report.copy(), report.copy()
    shared["rows"] = [row for row in report["rows"] if row["workload"].startswith(queues.ROW)]
    java["rows"] = [row for row in report["rows"] if row not in shared["rows"]]
    if shared["rows"]:
        _replace(root / RESULTS_PAGE, QUEUE_MARKS, java_markdown(shared))
    if java["rows"]:
        _replace(root / RESULTS_PAGE, JAVA_MARKS, f"{java_markdown(java)}\n![The ratios as bars](../../docs/{PLOT})\n")
        (root / "docs").mkdir(exist_ok=True)
        (root / "docs" / PLOT).write_text(plot.svg(java["rows"]))


def main(arguments: Sequence[str]) -> int:
    options = parse(arguments)
    interruption.listen()
    root = Path(os.environ["FLOE_ROOT"])
    home = root / "target" / "compare"
    try:
        report: Report | None = options.saved
        if not report:
            home.mkdir(parents=True, exist_ok=True)
            with alone(home):
                comparison = Comparison(root, home, options)
                comparison.run()
                report = comparison.report()
        if options.write:
            write_docs(root, report)
    except (Unavailable, *FAILURES) as error:
        say(f"{NAME}: {error}")
        return 1
    except interruption.Interrupted as interrupted:
        saved = home / RESULTS
        say(f"{NAME}: interrupted" + (f"; what was measured: {NAME} --from {saved}" if saved.exists() else ""))
        return interrupted.exit_code
    print(json.dumps(report, indent=1) if options.output == "json" else markdown(report).rstrip())
    if options.threads and options.output == "table":
        print("\n" + threads.markdown(report["load"].get("threads", []) if "load" in report else []).rstrip())
    return 1 if report["failures"] or any(report["records_missing_or_double"].values()) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
