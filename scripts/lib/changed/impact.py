"""Follows changed files to the libraries and tests that they can affect.

Invariants:
- A file that no rule explains can affect everything.
- A file that Rust code reads affects whatever a change of that code would.
"""

import os

from . import processes
from .checkout import is_within
from .references import references_to
from .suites import belongs_to_a_suite
from .workspace import Kind, Package, Target, Workspace

CLI = "floe-cli"


class UnknownReach(Exception):
    """A change can affect every test."""


def is_unit_test_file(file: str, package: Package) -> bool:
    inside = file.removeprefix(f"{package.folder}/").split("/")
    return inside[0] == "src" and not {"tests", "tests.rs"}.isdisjoint(inside)


class Impact:
    def __init__(self, workspace: Workspace, files: list[str]) -> None:
        self.workspace = workspace
        self.files = files
        self.targets: set[Target] = set()
        self.process_modules: set[str] = set()
        # The packages whose product code is affected.
        self.libraries: set[str] = set()
        # The commands of `floe` whose own files have changed, and whether more of it is affected.
        self.commands: set[str] = set()
        self.reaches_all_commands = False

        self.visited: set[str] = set()
        for file in files:
            self.add(file)

        self.add_dependents()
        self.add_tests_of_commands()

    def add(self, file: str) -> None:
        """Adds a file whose content has changed, or the content of a file that it reads."""
        if file in self.visited:
            return
        self.visited.add(file)

        self.add_own_targets(file)

        for reference in references_to(file, self.workspace):
            package = self.workspace.owner_of(reference.source)
            if package and reference.only_in and is_within(reference.source, f"{package.folder}/src"):
                self.add_unit_tests(package, reference.only_in)
            elif reference.path != file and is_within(reference.source, processes.PROCESS_TESTS):
                # A test that searches a folder does not pass the change on to those that share its helpers.
                self.process_modules.add(processes.module_of(reference.source))
            else:
                self.add(reference.source)

    def add_own_targets(self, file: str) -> None:
        name = os.path.basename(file)
        package = self.workspace.owner_of(file)

        if name in ("Cargo.toml", "Cargo.lock"):
            raise UnknownReach(f"{file} can change how everything is built")
        elif is_within(file, processes.PROCESS_TESTS):
            self.process_modules |= processes.with_importers({processes.module_of(file)})
        elif belongs_to_a_suite(file) or name == "README.md" or (package is None and name.endswith(".md")):
            return
        elif package is None or not self.add_file_of(package, file):
            raise UnknownReach(f"any test may depend on {file}")

    def add_file_of(self, package: Package, file: str) -> bool:
        """Returns whether the file's role in the package is known."""
        programs = [target for target in package.targets if target.kind in (Kind.INTEGRATION_TESTS, Kind.EXAMPLE)]
        tests = [target for target in programs if target.kind is Kind.INTEGRATION_TESTS and is_within(file, target.path)]

        if tests:
            self.targets.update(tests)
        elif is_within(file, f"{package.folder}/tests", f"{package.folder}/examples"):
            self.targets.update(programs)
        elif is_unit_test_file(file, package):
            self.add_unit_tests(package, Kind.UNIT_TESTS)
        elif not os.path.isdir(f"{package.folder}/src"):
            # The package of the process tests shares its folder with other suites.
            return False
        elif command := processes.command_of(file):
            self.commands.add(command)
        else:
            self.libraries.add(package.name)

        return True

    def add_unit_tests(self, package: Package, kind: Kind) -> None:
        # The simulator's package has no library, and keeps its unit tests in an example.
        of_library = [target for target in package.targets if target.kind is kind]
        self.targets.update(of_library or package.targets)

    def add_dependents(self) -> None:
        self.libraries = self.workspace.with_dependents(self.libraries)
        self.reaches_all_commands = CLI in self.libraries
        if self.commands:
            self.libraries = self.workspace.with_dependents(self.libraries | {CLI})

        for package in self.workspace.packages:
            if package.name in self.libraries or package.dev_dependencies & self.libraries:
                self.targets.update(package.targets)

    def add_tests_of_commands(self) -> None:
        if not self.commands:
            return

        # A module that no test invokes by its name is probably shared code.
        if not all(processes.modules_matching(processes.invocation_of({command})) for command in self.commands):
            self.reaches_all_commands = True

        self.process_modules |= processes.modules_matching(processes.invocation_of(self.commands))

    def changes_floe(self) -> bool:
        return CLI in self.libraries

    def tested_packages(self) -> set[str]:
        return {target.package for target in self.targets}
