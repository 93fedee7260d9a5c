"""The workspace's packages, their targets and their dependencies on each other, according to `cargo metadata`."""

import json
import os
import subprocess
from dataclasses import dataclass
from enum import Enum
from typing import Any

from .checkout import is_within


class Kind(Enum):
    UNIT_TESTS = "unit tests"
    DOCTESTS = "doctests"
    INTEGRATION_TESTS = "integration tests"
    EXAMPLE = "example"


@dataclass(frozen=True)
class Target:
    package: str
    kind: Kind
    name: str
    # The folder of a target that begins in a main.rs, and otherwise its file.
    path: str
    # Whether a plain `cargo test` runs it.
    is_tested: bool


@dataclass(frozen=True)
class Package:
    name: str
    folder: str
    targets: list[Target]
    # These include the build dependencies.
    dependencies: set[str]
    dev_dependencies: set[str]


def targets_of(package: str, target: dict[str, Any], root: str) -> list[Target]:
    name = target["name"]
    path = os.path.relpath(target["src_path"], root).removesuffix("/main.rs")

    match target["kind"]:
        case ["test"]:
            return [Target(package, Kind.INTEGRATION_TESTS, name, path, target["test"])]
        case ["example"]:
            return [Target(package, Kind.EXAMPLE, name, path, target["test"])]
        case ["bin" | "bench" | "custom-build"]:
            return []
        case _:
            return [Target(package, Kind.UNIT_TESTS, name, path, target["test"]), Target(package, Kind.DOCTESTS, name, path, target["doctest"])]


def package_of(package: dict[str, Any], root: str) -> Package:
    local = [dependency for dependency in package["dependencies"] if "path" in dependency]

    return Package(
        name=package["name"],
        folder=os.path.relpath(os.path.dirname(package["manifest_path"]), root),
        targets=[one for target in package["targets"] for one in targets_of(package["name"], target, root)],
        dependencies={dependency["name"] for dependency in local if dependency["kind"] != "dev"},
        dev_dependencies={dependency["name"] for dependency in local if dependency["kind"] == "dev"},
    )


class Workspace:
    def __init__(self) -> None:
        metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
        self.packages = [package_of(package, metadata["workspace_root"]) for package in metadata["packages"]]

    def owner_of(self, file: str) -> Package | None:
        """The innermost package whose folder has the file."""
        around = [package for package in self.packages if is_within(file, package.folder)]
        return max(around, key=lambda package: len(package.folder), default=None)

    def with_dependents(self, names: set[str]) -> set[str]:
        """These packages, and all whose code is built from them. A dev-dependency reaches no further than the tests."""
        reached = names | {package.name for package in self.packages if package.dependencies & names}
        return names if reached == names else self.with_dependents(reached)

    def roots(self) -> set[str]:
        """The packages that no other uses. Together they enable the features of the whole workspace (tests/shape/one_build.rs)."""
        used = {name for package in self.packages for name in package.dependencies | package.dev_dependencies}
        return {package.name for package in self.packages} - used
