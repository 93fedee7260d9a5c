"""Plans `scripts/test changed` for a small workspace in a new repository, and for Floe's own. Nothing is compiled."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "scripts/lib"))

from changed.impact import Impact  # noqa: E402
from changed.plan import Plan  # noqa: E402
from changed.suites import LONG_SUITES  # noqa: E402
from changed.workspace import Workspace  # noqa: E402

LIMIT_S = 120
WHOLE_SUITE = "changed: beside_cluster unit"
# Only `cargo metadata` is real. The other commands are recorded, and the tests fail if `target/fail` exists.
CARGO = """#!/bin/sh
[ "$1" != metadata ] || exec "{cargo}" "$@"
echo "$*" >>target/ran
[ ! -e target/fail ] || exit 101
echo 'test result: ok. 2 passed; 0 failed; 0 ignored'
"""


def manifest(name: str, tables: str = "") -> str:
    return f'[package]\nname = "floe-{name}"\nedition = "2024"\n{tables}'


def uses(table: str, name: str) -> str:
    return f'[{table}]\nfloe-{name}.path = "../{name}"\n'


FILES = {
    ".gitignore": "target\n",
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["crates/*", "tests"]\n',
    "crates/base/Cargo.toml": manifest("base"),
    "crates/base/src/old.rs": "pub fn enough_text_for_git_to_detect_a_rename() {}\n",
    "crates/base/tests/bytes.rs": "",
    "crates/generated/Cargo.toml": manifest("generated", uses("build-dependencies", "base")),
    "crates/kit/Cargo.toml": manifest("kit"),
    "crates/node/Cargo.toml": manifest("node", uses("dependencies", "generated") + uses("dev-dependencies", "kit")),
    "crates/node/tests/cluster/main.rs": "",
    "crates/cli/Cargo.toml": manifest("cli", uses("dependencies", "node")),
    "crates/cli/src/commands/topic.rs": "",
    "tests/Cargo.toml": manifest("tests", '[[test]]\nname = "shape"\npath = "shape/main.rs"\n'),
    "tests/shape/main.rs": "",
    "tests/processes/main.rs": "",
    "tests/processes/cluster.rs": "",
    "tests/processes/topics.rs": 'use crate::cluster::up;\nrun("topic list");',
    "tests/processes/queues.rs": 'run("queue list");',
    "tests/browser/test_page.py": "",
    "manual/page.md": "",
    **{f"crates/{name}/src/lib.rs": "" for name in ("base", "generated", "kit", "node", "cli")},
}


@unittest.skipUnless(shutil.which("git") and shutil.which("cargo"), "it needs git and Cargo")
class SmallWorkspace(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="floe changed ")))
        shutil.copytree(ROOT / "scripts", self.root / "scripts")
        for file, text in FILES.items():
            self.write(file, text)

        self.write("target/cargo", CARGO.format(cargo=shutil.which("cargo"))).chmod(0o755)
        self.write("target/cc", "").chmod(0o755)
        inherited = {name: value for name, value in os.environ.items() if name in ("HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN")}
        self.environment = {**inherited, "PATH": f"{self.root}/target:{os.environ['PATH']}", "FLOE_TEST_KEEP_ENVIRONMENT": "1", "GIT_CONFIG_GLOBAL": os.devnull}

        self.git("init", "--initial-branch=main")
        self.commit()

    def write(self, file: str, text: str = "// Changed.\n") -> Path:
        path = self.root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def git(self, *arguments: str) -> None:
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        subprocess.run(command, cwd=self.root, env=self.environment, check=True, capture_output=True, timeout=LIMIT_S)

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--message=Change")

    def run_script(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.root / "scripts/test", *arguments], env=self.environment, capture_output=True, text=True, timeout=LIMIT_S)

    def plan(self, *arguments: str) -> str:
        done = self.run_script("changed", "--dry-run", *arguments)
        self.assertEqual((done.returncode, done.stderr), (0, ""), done)
        self.assertFalse((self.root / "target/ran").exists())
        return done.stdout

    def plan_for(self, file: str) -> str:
        self.write(file)
        plan = self.plan()
        self.commit()
        return plan

    def assert_selects(self, plan: str, option: str, *names: str) -> None:
        """The two packages that no other uses are always selected."""
        packages = ",".join(sorted(f"floe-{name}" for name in (*names, "cli", "tests")))
        self.assertIn(f"test_packages {packages} {option}\n", plan)

    def test_a_library_reaches_its_normal_and_build_dependents(self) -> None:
        plan = self.plan_for("crates/base/src/lib.rs")

        self.assert_selects(plan, "--lib", "base", "generated", "node")
        self.assert_selects(plan, "--doc", "base", "generated", "node")
        self.assert_selects(plan, "--test bytes --test cluster --test shape", "base", "node")
        self.assertIn("changed: quick_faults", plan)
        self.assertIn("LEFT OUT as unaffected: the other tests of kit;", plan)
        self.assertIn("LEFT OUT rustfmt, Clippy, Ruff and mypy", plan)
        self.assertRegex(plan, "LEFT OUT the long suites that run changed code: scripts/test .* browser")

    def test_a_dev_dependency_reaches_only_tests(self) -> None:
        plan = self.plan_for("crates/kit/src/lib.rs")

        self.assert_selects(plan, "--test cluster --test shape", "node")
        self.assertNotIn("build_floe", plan)

    def test_a_test_file_selects_only_its_binary(self) -> None:
        plan = self.plan_for("crates/base/tests/bytes.rs")
        self.assert_selects(plan, "--test bytes --test shape", "base")
        self.assertEqual(plan.count("changed: "), 1)

        plan = self.plan_for("crates/base/src/parser/tests.rs")
        self.assert_selects(plan, "--lib", "base")
        self.assert_selects(plan, "--test shape")

    def test_a_command_selects_the_process_tests_that_run_it(self) -> None:
        plan = self.plan_for("crates/cli/src/commands/topic.rs")

        self.assert_selects(plan, "--lib")
        self.assertIn("changed: processes topics::\n", plan)
        self.assertIn("can affect: scripts/test more-processes\n", plan)
        self.assertNotIn("quick_faults", plan)
        self.assertIn("quick_faults", self.plan_for("crates/cli/src/commands/shared.rs"))

    def test_a_helper_of_the_process_tests_selects_its_users(self) -> None:
        self.assertIn("changed: processes cluster:: topics::\n", self.plan_for("tests/processes/cluster.rs"))
        self.assertIn("changed: processes --skip upgrade::\n", self.plan_for("tests/processes/main.rs"))

    def test_a_page_selects_the_tests_that_read_it(self) -> None:
        self.assertNotIn("--test cluster", self.plan_for("manual/other.md"))

        readers = (
            'include_str!("../../../../manual/page.md")',
            'Path::new(env!("CARGO_MANIFEST_DIR")).join("../../manual/page.md")',
            'concat!(env!("CARGO_MANIFEST_DIR"), "/../../manual/page.md")',
            'format!("{}/../../manual/pa{rest}", env!("CARGO_MANIFEST_DIR"))',
            'root().join("manual").join(name)',
            "root().join(name)",
            'Path::new(env!("CARGO_MANIFEST_DIR")).parent()',
        )
        for reader in readers:
            with self.subTest(reader):
                self.write("crates/node/tests/cluster/main.rs", reader)
                self.commit()
                self.write("manual/page.md", reader)

                self.assert_selects(self.plan(), "--test cluster --test shape", "node")

    def test_a_page_in_the_product_counts_as_its_code(self) -> None:
        include = 'const PAGE: &str = include_str!("../../../manual/page.md");\n'
        for source, is_product in ((f"\n#[cfg(test)]\nmod tests {{\n{include}}}\n", False), (f"\n#[cfg(test)]\nmod tests {{\n}}\n{include}", True)):
            self.write("crates/base/src/lib.rs", source)
            self.commit()
            self.write("manual/page.md", source)

            self.assertEqual("--test cluster" in self.plan(), is_product)

    def test_every_kind_of_change_counts(self) -> None:
        changes: dict[str, Callable[[], object]] = {
            "unstaged": lambda: self.write("crates/base/src/lib.rs"),
            "untracked": lambda: self.write("crates/base/src/neü file.rs"),
            "deleted": (self.root / "crates/base/src/old.rs").unlink,
            "renamed away": lambda: self.git("mv", "crates/base/src/old.rs", "crates/kit/src/new.rs"),
        }
        for name, change in changes.items():
            with self.subTest(name):
                change()
                self.assertIn("--test bytes", self.plan())

                self.git("add", "--all")
                self.assertIn("--test bytes", self.plan())
                self.git("reset", "--hard")

    def test_the_base_is_where_the_branch_has_left_main(self) -> None:
        self.git("branch", "feature")
        self.plan_for("crates/node/tests/cluster/main.rs")
        self.git("switch", "feature")
        self.plan_for("crates/base/tests/bytes.rs")

        plan = self.plan()
        self.assertRegex(plan, r"^Files changed since \w{8} \(the merge base with main\): 1\n")
        self.assert_selects(plan, "--test bytes --test shape", "base")
        self.assertIn("LEFT OUT everything, because nothing has changed", self.plan("--base", "HEAD"))

    def test_a_file_of_a_long_suite_names_that_suite(self) -> None:
        plan = self.plan_for("tests/browser/test_page.py")

        self.assertIn("LEFT OUT the long suites that read a changed file: scripts/test browser\n", plan)
        self.assertEqual(plan.count("changed: "), 1)

    def test_a_file_of_unknown_reach_runs_the_whole_quick_suite(self) -> None:
        for file in ("Cargo.lock", ".cargo/notes", "scripts/lib/new.sh", "tests/launcher/cluster.py", "unknown", "crates/kit/Cargo.toml"):
            with self.subTest(file):
                self.write(file, FILES.get(file, "") + "\n")
                plan = self.plan()
                self.commit()

                self.assertRegex(plan, f"The whole quick suite runs, because .*{file}")
                self.assertIn(WHOLE_SUITE, plan)

    def test_the_whole_quick_suite_runs_without_a_selection(self) -> None:
        self.write("crates/kit/Cargo.toml", "not a manifest")
        self.assertIn(WHOLE_SUITE, self.run_script("changed", "--dry-run").stdout)

        shutil.rmtree(self.root / ".git")
        self.assertRegex(self.plan(), f"(?s)needs a git checkout.*{WHOLE_SUITE}")

        self.write("target/python3", "#!/bin/sh\nexit 127\n").chmod(0o755)
        self.assertRegex(self.plan(), f"(?s)needs Python.*{WHOLE_SUITE}")

    def test_a_run_follows_the_plan_and_ends_with_what_it_left_out(self) -> None:
        self.assertRegex(self.run_script("changed").stdout, r"nothing has changed.*\n.*\nPASSED.*: 0 passed")

        self.write("crates/base/tests/bytes.rs")
        done = self.run_script("changed")
        self.assertRegex(done.stdout, r"\nLEFT OUT as unaffected.*\n.*\nPASSED.*: 2 passed")
        self.assertEqual((self.root / "target/ran").read_text(), "test --no-fail-fast -p floe-base -p floe-cli -p floe-tests --test bytes --test shape\n")

        self.write("target/fail")
        self.assertEqual(self.run_script("changed").returncode, 101)

    def test_invalid_usage_runs_nothing(self) -> None:
        for line in ("changed --base", "changed --base unknown", "changed --base --all", "--base HEAD", "--full changed", "--full --dry-run"):
            self.assertEqual(self.run_script(*line.split()).returncode, 2, line)

        self.assertFalse((self.root / "target/ran").exists())


@unittest.skipUnless((ROOT / ".git").exists() and shutil.which("git") and shutil.which("cargo"), "it needs a git checkout and Cargo")
class FloesWorkspace(unittest.TestCase):
    workspace: Workspace

    @classmethod
    def setUpClass(cls) -> None:
        cls.enterClassContext(contextlib.chdir(ROOT))
        cls.workspace = Workspace()

    def steps_for(self, *files: str) -> str:
        return "\n".join(Plan(Impact(self.workspace, list(files))).steps())

    def test_a_command_needs_neither_the_broker_nor_the_simulator(self) -> None:
        steps = self.steps_for("crates/cli/src/commands/queue/mod.rs")

        self.assertRegex(steps, "(?m)^processes .*queues::")
        self.assertNotRegex(steps, "floe-broker|--example floe-sim|simulation")

    def test_files_that_are_read_from_elsewhere_select_their_readers(self) -> None:
        readers = {
            "README.md": "quick_tutorial|start_job clients",
            "docs/getting-started.md": "quick_tutorial",
            "docs/cli.md": "floe-cli.* --lib",
            "docs/metrics.md": "floe-broker.* --test cluster",
            "docs/kafka-compatibility.md": "--test gateway",
            "docs/kafka-snippets.md": "quick_kafka_clients",
            "docs/recovery.md": "floe-metadata.* --lib",
            "docs/rust-client.md": "beside_cluster .*floe-client.* --doc",
            "docs/production.md": "processes .*production::",
            "jepsen-like/README.md": "floe-jepsen,.* --lib",
            "jepsen-like/sim/mutants/new.patch": "--example floe-sim --test shape",
            "jepsen-like/sim/plans/1.json": "(?s)start_job saved_plans.*--example floe-sim --test shape",
            "crates/token/tests/it/openssl.json": "floe-broker.* --test cluster",
            "tests/processes/launcher/isolation.rs": "--test program",
        }
        for file, step in readers.items():
            with self.subTest(file):
                self.assertRegex(self.steps_for(file), step)

    def test_the_planner_knows_the_parts_of_the_quick_suite(self) -> None:
        listing = subprocess.check_output(["scripts/test", "quick", "--dry-run"], text=True, timeout=LIMIT_S)
        quick = set(re.findall("quick: (.*)", listing))
        planned = set(self.steps_for("crates/model/src/lib.rs", "tests/runner/new.py").replace("uncounted ", "").splitlines())

        self.assertEqual(quick - planned, {"build_programs", "build_tests", "beside_cluster unit"})

    def test_the_planner_knows_the_suites_of_a_full_run(self) -> None:
        full = set(re.findall(r"(?m)^suite (\S+) full ", Path("scripts/lib/suites.sh").read_text()))

        self.assertEqual(full, LONG_SUITES.keys() | {"tools", "workspace", "processes"})
