"""Generates tests/clients/matrix.md from the results of whole runs."""

import difflib
import os

from .results import FAIL, GAP, GAPS, PASS

# Sections of the page by their first line: the current version of each client, and older ones.
CURRENT, OLDER, END = "<!-- generated: clients -->", "<!-- generated: older clients -->", "<!-- end -->"


def table(results):
    """Markdown: a row for each check, a column for each client, a note for each thing that is lacking."""
    clients = list(results.clients.values())
    cells = list(dict.fromkeys(cell for entry in clients for cell in entry["cells"]))
    notes = {}

    def shown(entry, cell):
        found = entry["cells"].get(cell)
        if found is None:
            return ""
        if found["outcome"] == PASS:
            return "yes"
        if found["outcome"] == FAIL:
            return "**fails**"
        if found["outcome"] == GAP:
            return f"no ({notes.setdefault('Floe: ' + GAPS[entry['client'], cell], len(notes) + 1)})"
        reason = "does not offer this operation" if _is_not_offered(cell, found) else found["detail"]
        note = notes.setdefault(f"{entry['title']} {reason}", len(notes) + 1)
        return f"no ({note})"

    lines = ["| | " + " | ".join(entry["title"] for entry in clients) + " |", "|---" * (len(clients) + 1) + "|"]
    lines.append("| version | " + " | ".join(entry["version"] for entry in clients) + " |")
    for cell in cells:
        lines.append(f"| {cell} | " + " | ".join(shown(entry, cell) for entry in clients) + " |")
    lines.append("")
    lines += [f"{number}. {text}." for text, number in notes.items()]
    return "\n".join(lines)


def _is_not_offered(cell, found):
    """A driver reports a request that it does not implement as "has no <request>"."""
    return f"has no {cell}".startswith(found["detail"])


def publish(layout, results, section, write):
    """Writes the matrix, or compares it with its page. Returns 1 if they differ, and otherwise 0."""
    path = os.path.join(layout.root, "tests/clients/matrix.md")
    text = table(results)

    with open(path) as file:
        page = file.read()
    before, begin, rest = page.partition(section)
    _, end, after = rest.partition(END)
    if not begin or not end:
        print(f"{path} has no section between {section} and {END}")
        return 1
    new = f"{before}{section}\n{text}\n{END}{after}"
    if new == page:
        return 0
    if write:
        with open(path, "w") as file:
            file.write(new)
        print(f"wrote the table of clients into {path}")
        return 0
    print("".join(difflib.unified_diff(page.splitlines(keepends=True), new.splitlines(keepends=True), n=0)))
    print(f"the table of clients in {path} is not what this run found; scripts/test-clients --write-matrix writes it")
    return 1
