"""Asks git for the checkout's files and changes. All paths are relative to the root."""

import subprocess
from functools import cache
from pathlib import Path

# The first of these that exists is where a change is to be merged.
MAIN_BRANCHES = ("upstream/main", "origin/main", "main")


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], check=True, capture_output=True, text=True, errors="replace").stdout


def listed(command: str, *arguments: str) -> set[str]:
    return set(git(command, "-z", *arguments).split("\0")) - {""}


def default_base() -> tuple[str, str]:
    """Returns the last commit that the main branch has too, and a description of it."""
    for branch in MAIN_BRANCHES:
        try:
            return git("merge-base", "HEAD", branch).strip(), f"the merge base with {branch}"
        except subprocess.CalledProcessError:
            continue

    return git("rev-parse", "HEAD").strip(), "HEAD, because there is no main branch"


def changed_files(base: str) -> list[str]:
    """A renamed file counts with both of its names."""
    options = ("--name-only", "--no-renames", base, "--")
    staged = listed("diff", "--cached", *options)
    untracked = listed("ls-files", "--others", "--exclude-standard")

    return sorted(listed("diff", *options) | staged | untracked)


@cache
def all_files() -> list[str]:
    return sorted(file for file in listed("ls-files", "--cached", "--others", "--exclude-standard") if Path(file).is_file())


@cache
def text_of(file: str) -> str:
    return Path(file).read_text(encoding="utf-8", errors="replace")


def is_within(file: str, *paths: str) -> bool:
    """Whether the file is one of the paths, or is in one of them."""
    return any(path in (file, ".") or file.startswith(f"{path}/") for path in paths)


def files_within(*paths: str) -> list[str]:
    return [file for file in all_files() if is_within(file, *paths)]
