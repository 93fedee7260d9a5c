"""Turns the impact of a change into steps of scripts/lib/suites.sh, and into remarks on what they leave out.

Invariants:
- The steps are those parts of the quick suite that the change can affect, and the process tests closest to it.
- Any other suite that the change can affect is named with its command.
- Every Cargo command selects the workspace's root packages, so it shares the one build.
"""

from . import processes
from .impact import Impact
from .suites import KAFKA_CLIENTS, LONG_SUITES, TOOLS, TUTORIAL, Suite
from .workspace import Kind, Target

CLIENT = "floe-client"
SIMULATOR = "floe-sim"
FAULT_INJECTOR = "floe-jepsen-real"
FAULT_INJECTOR_SOURCES = Suite(("jepsen-like/real",))


def whole_plan(reason: str) -> list[str]:
    return [
        f"base The whole quick suite runs, because {reason}.",
        "suite quick",
        "remark LEFT OUT the other process tests, which the changes can affect: scripts/test more-processes",
        "remark LEFT OUT the long suites, which the changes can affect: scripts/test --full",
    ]


class Plan:
    def __init__(self, impact: Impact) -> None:
        self.impact = impact
        self.targets = {target for target in impact.targets if target.is_tested}
        # The shape tests read every file.
        if impact.files:
            self.targets.update(target for package in impact.workspace.packages for target in package.targets if target.name == "shape")

        self.process_modules = impact.process_modules & processes.all_modules()
        self.runs_all_processes = bool(self.process_modules) and self.process_modules == processes.all_modules()
        self.reaches_all_processes = impact.changes_floe() or any(target.path == processes.PROCESS_TESTS for target in impact.targets)

        self.runs_tutorial = impact.changes_floe() or self.changes_files_of(TUTORIAL)
        self.runs_kafka_clients = self.changes_commands_of(KAFKA_CLIENTS) or self.changes_files_of(KAFKA_CLIENTS)
        self.runs_faults = self.changes_commands_of(FAULT_INJECTOR_SOURCES) or FAULT_INJECTOR in impact.libraries
        self.runs_simulations = SIMULATOR in impact.libraries

    def changes_files_of(self, suite: Suite) -> bool:
        return any(suite.uses(file) for file in self.impact.files)

    def changes_commands_of(self, suite: Suite) -> bool:
        commands = self.impact.commands
        return self.impact.reaches_all_commands or (bool(commands) and suite.mentions(processes.invocation_of(commands)))

    def lines(self) -> list[str]:
        return [f"step {step}" for step in self.steps()] + [f"remark {remark}" for remark in self.remarks()]

    # --- steps ------------------------------------------------------------------------------

    def steps(self) -> list[str]:
        jobs = self.jobs()
        cargo_steps = self.cargo_steps()
        program_steps = self.program_steps()
        steps = ["test_tools"] if self.changes_files_of(TOOLS) else []

        if jobs or program_steps or any(step.startswith("beside_cluster") for step in cargo_steps):
            examples = {"floe-real": self.runs_faults, "floe-sim": self.runs_simulations}
            steps.append("uncounted build_floe" + "".join(f" --example {name}" for name, is_needed in examples.items() if is_needed))

        steps += [f"uncounted start_job {job}" for job in jobs]
        steps += cargo_steps + program_steps
        steps += [f"uncounted await_job {job}" for job in jobs]
        return steps

    def jobs(self) -> list[str]:
        jobs = ["simulations", "repeated_simulation", "saved_plans"] if self.runs_simulations else []
        if self.runs_tutorial and self.runs_kafka_clients:
            jobs.append("clients")

        return jobs

    def cargo_steps(self) -> list[str]:
        """Cargo applies each target option to all selected packages, so each kind of target has its own command."""
        libraries = [target for target in self.targets if target.kind is Kind.UNIT_TESTS]
        doctests = [target for target in self.targets if target.kind is Kind.DOCTESTS]
        programs = [target for target in self.targets if target.kind in (Kind.INTEGRATION_TESTS, Kind.EXAMPLE)]
        steps = []

        if examples := self.untested_examples():
            steps.append(f"workspace build {options_for(examples)}")
        if libraries:
            steps.append(self.test_step(libraries, "--lib"))

        for targets, options in ((programs, options_for(programs)), (doctests, "--doc")):
            if targets:
                # The client's examples and doctests connect to a cluster.
                needs_cluster = any(target.package == CLIENT for target in targets)
                steps.append(("beside_cluster " if needs_cluster else "") + self.test_step(targets, options))

        return steps

    def untested_examples(self) -> list[Target]:
        """A plain `cargo test` builds these, and the integration tests of their package may run them."""
        packages = {target.package for target in self.impact.targets if target.kind in (Kind.INTEGRATION_TESTS, Kind.EXAMPLE)}
        targets = [target for package in self.impact.workspace.packages if package.name in packages for target in package.targets]

        return [target for target in targets if target.kind is Kind.EXAMPLE and not target.is_tested]

    def test_step(self, targets: list[Target], options: str) -> str:
        packages = {target.package for target in targets} | self.impact.workspace.roots()
        return f"test_packages {','.join(sorted(packages))} {options}"

    def program_steps(self) -> list[str]:
        steps = []
        if self.runs_all_processes:
            steps.append("processes --skip upgrade::")
        else:
            if self.reaches_all_processes:
                steps.append("quick_processes")
            if self.process_modules:
                steps.append("processes " + " ".join(f"{module}::" for module in sorted(self.process_modules)))

        if self.runs_tutorial != self.runs_kafka_clients:
            steps.append("quick_tutorial" if self.runs_tutorial else "quick_kafka_clients")
        if self.runs_faults:
            steps.append("quick_faults")

        return steps

    # --- remarks ----------------------------------------------------------------------------

    def remarks(self) -> list[str]:
        if not self.impact.files:
            return ["LEFT OUT everything, because nothing has changed. Choose an earlier commit with --base, or run scripts/test"]

        remarks = []
        if unaffected := self.unaffected():
            remarks.append(f"LEFT OUT as unaffected: {'; '.join(unaffected)}. To run them too: scripts/test quick more-processes")
        if self.reaches_all_processes and not self.runs_all_processes:
            remarks.append("LEFT OUT the other process tests, which the changes can affect: scripts/test more-processes")

        by_files = [name for name, suite in LONG_SUITES.items() if self.changes_files_of(suite)]
        if by_files:
            remarks.append(f"LEFT OUT the long suites that read a changed file: scripts/test {' '.join(by_files)}")

        by_code = [name for name, suite in LONG_SUITES.items() if name not in by_files and self.changes_code_of(suite)]
        if by_code:
            remarks.append(f"LEFT OUT the long suites that run changed code: scripts/test {' '.join(by_code)}")

        return remarks

    def changes_code_of(self, suite: Suite) -> bool:
        return (suite.runs_floe and self.impact.changes_floe()) or suite.package in self.impact.tested_packages()

    def unaffected(self) -> list[str]:
        skipped = [target for package in self.impact.workspace.packages for target in package.targets if target.is_tested and target not in self.targets]
        packages = sorted({target.package.removeprefix("floe-") for target in skipped})

        # The other remarks name what is affected but does not run.
        is_affected = {
            f"the other tests of {', '.join(packages)}": not packages,
            "the other process tests": self.reaches_all_processes or self.runs_all_processes,
            "the tutorial": self.runs_tutorial,
            "the Kafka clients": self.runs_kafka_clients or self.impact.changes_floe(),
            "real faults": self.runs_faults or self.impact.changes_floe(),
            "the simulations": self.runs_simulations,
            "the tests of the tools": self.changes_files_of(TOOLS),
        }
        return [part for part in is_affected if not is_affected[part]]


def options_for(targets: list[Target]) -> str:
    return " ".join(sorted({f"--example {target.name}" if target.kind is Kind.EXAMPLE else f"--test {target.name}" for target in targets}))
