"""Relates files and commands of `floe` to the modules of the process tests, which take too long to run for every change."""

import re

from .checkout import files_within, is_within, text_of

PROCESS_TESTS = "tests/processes"
COMMANDS = "crates/cli/src/commands"
# These folders hold several commands each.
COMMAND_GROUPS = ("operations", "security")


def names_below(folder: str, file: str) -> list[str]:
    return file.removeprefix(f"{folder}/").removesuffix(".rs").split("/")


def module_of(file: str) -> str:
    return names_below(PROCESS_TESTS, file)[0]


def all_modules() -> set[str]:
    return {module_of(file) for file in files_within(PROCESS_TESTS)} - {"main"}


def modules_matching(pattern: str) -> set[str]:
    return {module_of(file) for file in files_within(PROCESS_TESTS) if re.search(pattern, text_of(file))}


def with_importers(modules: set[str]) -> set[str]:
    if "main" in modules:
        return all_modules()

    names = "|".join(map(re.escape, modules))
    reached = modules | modules_matching(rf"(crate|super)::(\{{[^;]*?\b)?({names})\b")
    return modules if reached == modules else with_importers(reached)


def command_of(file: str) -> str | None:
    """The module of the top-level command that a file implements."""
    if not is_within(file, COMMANDS):
        return None

    names = names_below(COMMANDS, file)
    if names[0] in COMMAND_GROUPS:
        names = names[1:]
    return names[0] if names else None


def invocation_of(commands: set[str]) -> str:
    """A pattern for the ways in which tests spell these commands."""
    names = "|".join(re.escape(command.replace("_", "-")) for command in commands)
    return rf"""(["']|floe )({names})["' ]"""
