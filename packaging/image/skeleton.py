"""Copies the workspace in the current directory without its code, so that the Dockerfile can compile the dependencies alone.

    python3 packaging/image/skeleton.py DIRECTORY

Invariant: the copy changes only with the manifests, the lock file and the list of targets."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

# This compiles as a library, a program and a build script.
EMPTY_TARGET = "#![allow(warnings)]\nfn main() {}\n"


def place_of(file: str, skeleton: Path) -> Path:
    place = skeleton / Path(file).absolute().relative_to(Path.cwd())
    place.parent.mkdir(parents=True, exist_ok=True)
    return place


def main(skeleton: Path) -> None:
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"])
    crates = json.loads(metadata)["packages"]

    for file in ["Cargo.toml", "Cargo.lock", *(crate["manifest_path"] for crate in crates)]:
        shutil.copyfile(file, place_of(file, skeleton))

    for crate in crates:
        for target in crate["targets"]:
            place_of(target["src_path"], skeleton).write_text(EMPTY_TARGET)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)

    main(Path(sys.argv[1]))
