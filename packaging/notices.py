"""Prints the licence notices of everything that is compiled into `floe`, which must accompany the binary.

The crates are those that cargo links for this machine. A crate's notices include those of the C code that it bundles.
Identical texts are printed once."""

import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[1]
NOTICE_NAME = re.compile(r"(licen[sc]e|copying|copyright|notice|unlicense)([-._].*)?", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".py", ".sh"}
RULE = "=" * 100


def cargo(*arguments: str) -> str:
    """The output of a cargo command in this checkout."""
    return subprocess.run(["cargo", *arguments, "--locked"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates() -> list[dict[str, Any]]:
    """The metadata of the third-party crates in the binary."""
    tree = cargo("tree", "--package", "floe-cli", "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo("metadata", "--format-version", "1"))["packages"]
    crates = [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def notice_files(directory: Path) -> list[Path]:
    """The licence and notice files anywhere in a crate's sources."""
    files = (file for file in directory.rglob("*") if NOTICE_NAME.fullmatch(file.name))
    return sorted(file for file in files if file.is_file() and file.suffix not in SOURCE_SUFFIXES)


def main() -> None:
    """Prints a list of the components, and then each text with the components that it covers."""
    covered: defaultdict[str, list[str]] = defaultdict(list)
    print("Floe contains the following third-party software.\n")
    print("The Rust standard library: MIT OR Apache-2.0; copyright The Rust Project Contributors")
    for crate in linked_crates():
        name = f"{crate['name']} {crate['version']}"
        files = notice_files(Path(crate["manifest_path"]).parent)
        for file in files:
            covered[file.read_text(encoding="utf-8", errors="replace").strip()].append(name)
        # Some crates are published without their licence file.
        origin = "" if files else f"; copyright {', '.join(crate['authors']) or 'its authors'}; see {crate['repository']}"
        print(f"{name}: {crate['license']}{origin}")
    for file in sorted((ROOT / "crates/web/assets/vendor").glob("*.LICENSE")):
        covered[file.read_text(encoding="utf-8").strip()].append(file.stem)
        print(f"{file.stem}: JavaScript library of the web pages")
    for text, names in covered.items():
        print(f"\n{RULE}\n{', '.join(dict.fromkeys(names))}\n{RULE}\n\n{text}")


if __name__ == "__main__":
    main()
