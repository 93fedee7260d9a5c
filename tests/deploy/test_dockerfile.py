"""The Dockerfile on a tiny workspace, which takes seconds. test_image_build.py builds Floe itself."""

import os
import shutil
from pathlib import Path

from .builder import Builder
from .engine import packaged_image
from .tools import ROOT, DeployTest, run

COPIED = ["Dockerfile", ".dockerignore", ".cargo", "packaging", "LICENSE", "CHANGELOG.md", "crates/demo/data/ATTRIBUTION.md"]
WORKSPACE = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["crates/cli", "jepsen-like", "tests"]\n',
    "crates/cli/Cargo.toml": """
        package = { name = "floe-cli", edition = "2024" }
        bin = [{ name = "floe", path = "src/main.rs" }]
        dependencies = { itoa = "1", floe-jepsen.path = "../../jepsen-like" }
    """,
    "crates/cli/build.rs": 'fn main() { println!("cargo::rustc-env=SCRIPT=ran"); }\n',
    "crates/cli/src/main.rs": """
        fn main() {
            print!("{} {} {} {}", floe_jepsen::WORD, env!("SCRIPT"), cfg!(tokio_unstable), cfg!(debug_assertions));
        }
    """,
    "jepsen-like/Cargo.toml": 'package = { name = "floe-jepsen", edition = "2024" }\n',
    "jepsen-like/src/lib.rs": 'pub const WORD: &str = "real";\n',
    "tests/Cargo.toml": 'package = { name = "floe-tests", edition = "2024" }\n',
    "tests/src/lib.rs": "",
}


def write_checkout(checkout: Path) -> None:
    """Writes a checkout as Windows would have it: with CRLF, without executable files, and older than any build."""
    for name, text in WORKSPACE.items():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(text)

    run("env", f"--chdir={ROOT}", "cp", "--recursive", "--parents", *COPIED, checkout)
    # Floe's lock file selects a version of the dependency that has been downloaded.
    shutil.copy(ROOT / "Cargo.lock", checkout)
    run("cargo", "fetch", "--offline", "--manifest-path", checkout / "Cargo.toml")

    for file in filter(Path.is_file, checkout.rglob("*")):
        file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))
        file.chmod(0o644)
        os.utime(file, (1, 1))


def listing(root: Path) -> list[str]:
    return sorted(run("find", root, "-mindepth", 1, "-printf", r"%P %U:%G %m\n").splitlines())


class Dockerfile(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.checkout = self.directory / "checkout"
        write_checkout(self.checkout)

    def builder(self, name: str, **arguments: str) -> Builder:
        return Builder(self.directory / name, self.logs, arguments)

    def test_each_profile_builds_the_real_program_and_its_dependencies_only_once(self) -> None:
        for builder, printed in [(self.builder("default"), "real ran true false"), (self.builder("dev", PROFILE="dev"), "real ran true true")]:
            image = builder.build(self.checkout)
            self.assertEqual(run("chroot", image.root, *image.config["Entrypoint"]), printed)

            dependencies, sources = builder.compiled_crates()
            self.assertIn("itoa", dependencies)
            self.assertEqual(sources, {"floe-cli", "floe-jepsen"})

    def test_the_image_equals_the_packaged_one(self) -> None:
        built = self.builder("built").build(self.checkout)
        packaged = packaged_image(built.root / "usr/bin/floe", self.directory / "packaged")

        del packaged.config["Labels"]["org.opencontainers.image.created"]
        self.assertEqual(built.config, packaged.config)
        self.assertEqual(listing(built.root), listing(packaged.root))

    def test_changed_code_leaves_the_input_of_the_dependencies_unchanged(self) -> None:
        before = self.builder("before").build(self.checkout, target="skeleton")

        for name in ("main.rs", "new_module.rs"):
            (self.checkout / "crates/cli/src" / name).write_text("fn changed() {}\n")
        after = self.builder("after").build(self.checkout, target="skeleton")

        self.assertEqual(run("diff", "--recursive", before.root / "skeleton", after.root / "skeleton"), "")

    def test_the_skeleton_of_floe_has_the_dependencies_of_floe(self) -> None:
        builder = self.builder("floe")
        skeleton = builder.build(ROOT, target="skeleton").root / "skeleton"
        self.assertFalse({".git", "target"} & set(os.listdir(builder.context)))

        def tree(workspace: Path) -> str:
            options = ["--frozen", "--format", "{p} {f}", "--manifest-path", workspace / "Cargo.toml"]
            return run("cargo", "tree", *options).replace(str(workspace), "")

        self.assertEqual(tree(skeleton), tree(ROOT))
