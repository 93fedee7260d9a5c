"""What the checks outside Cargo depend on. Their steps are in scripts/lib/suites.sh."""

import os
import re
from dataclasses import dataclass

from .checkout import files_within, is_within, text_of


@dataclass(frozen=True)
class Suite:
    # Its own files and folders. The pages that it reads and the modules that it imports are found in them.
    paths: tuple[str, ...] = ()
    runs_floe: bool = False
    # A package whose tests or examples it runs.
    package: str | None = None
    # Files in its folders that belong to another suite.
    excluded: tuple[str, ...] = ()

    def uses(self, file: str) -> bool:
        if is_within(file, *self.paths):
            return file not in self.excluded

        if file.endswith(".rs"):
            return False
        if file.endswith(".py"):
            return self.mentions(rf"(from|import) {re.escape(os.path.basename(os.path.dirname(file)))}\b")

        # A path may be joined from its parts. Too many folders have a README.md for that name to identify one.
        name = file if file.endswith("/README.md") else os.path.basename(file)
        return self.mentions(rf"{re.escape(file)}|[\"']{re.escape(name)}[\"']")

    def mentions(self, pattern: str) -> bool:
        sources = [file for file in files_within(*self.paths) if not file.endswith(".md") and file not in self.excluded]
        return any(re.search(pattern, text_of(file)) for file in sources)


# The parts of the quick suite.
TOOLS = Suite(("tests/runner", "tests/bench", "tests/soak", ".github"))
TUTORIAL = Suite(("scripts/test-fixtures", "tests/clients/tutorial.py", "tests/clients/python"), runs_floe=True)
KAFKA_CLIENTS = Suite(("scripts/test-clients", "tests/clients"), runs_floe=True, excluded=("tests/clients/tutorial.py",))

SOAK = Suite(("scripts/test-soak", "tests/soak"), runs_floe=True)
IMAGE = ("Dockerfile", ".dockerignore", "packaging", "scripts/package")
# The suites of --full that have more than the quick suite and the process tests.
LONG_SUITES = {
    "dependencies": Suite(("deny.toml",)),
    "planner": Suite(package="floe-metadata"),
    "upgrade": Suite(("tests/processes/upgrade.rs",), runs_floe=True),
    "clients": KAFKA_CLIENTS,
    "fixtures": Suite((*TUTORIAL.paths, "tests/clients/junit", "tests/clients/go"), runs_floe=True),
    "platforms": Suite(("scripts/test-platforms",), runs_floe=True, package="floe-journal"),
    "remote": Suite(("scripts/test-remote",), package="floe-s3"),
    "packages": Suite(("tests/packages", *IMAGE), runs_floe=True),
    "release": Suite(("scripts/test-release", "scripts/release", "tests/release", ".github", *IMAGE), runs_floe=True),
    "deploy": Suite(("scripts/test-deploy", "tests/deploy", "compose.yaml", "docs", *IMAGE), runs_floe=True),
    "mirror": Suite(("scripts/test-mirror", "tests/mirror"), runs_floe=True),
    "schemas": Suite(("scripts/test-schemas", "tests/schemas"), runs_floe=True, package="floe-registry"),
    "lake": Suite(("scripts/test-lake", "tests/lake"), runs_floe=True, package="floe-lake"),
    "apps": Suite(("scripts/test-apps", "tests/apps", "docs/delivery"), runs_floe=True),
    "browser": Suite(("scripts/test-browser", "tests/browser"), runs_floe=True),
    "faults": Suite(runs_floe=True, package="floe-jepsen-real"),
    "soak": SOAK,
    "soak-self-test": SOAK,
    "model": Suite(("jepsen-like/model",)),
    "simulations": Suite(package="floe-sim"),
    "mutants": Suite(package="floe-sim"),
    "apps-mutants": Suite(("scripts/test-apps-mutants",), package="floe-apps"),
    "lake-mutants": Suite(("scripts/test-lake-mutants",), package="floe-lake"),
}


def belongs_to_a_suite(file: str) -> bool:
    return any(is_within(file, *suite.paths) for suite in (TOOLS, TUTORIAL, *LONG_SUITES.values()))
