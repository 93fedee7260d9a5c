"""Finds, downloads or builds the systems that are compared, and the load generator."""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from launcher import ROOT, Unavailable

SOURCES = Path(__file__).parent
REQUIREMENTS = ROOT / "tests" / "clients" / "python" / "requirements.txt"
NATS_MODULE, NATS_VERSION = "github.com/nats-io/nats-server/v2", "2.15.4"
REMEDIES = {"go": "install Go 1.27 or later", "cc": "install GCC 16 or later"}
LIMIT_S = 1200


def _build(what: str, command: Sequence[str], source: Path, output: Path) -> Path:
    if not shutil.which(command[0]):
        raise Unavailable(f"{command[0]} is missing, which {what} needs; {REMEDIES[command[0]]}")
    output.parent.mkdir(parents=True, exist_ok=True)
    done = subprocess.run(
        command,
        check=False,
        cwd=source,
        env={**os.environ, "GOBIN": str(output.parent)},
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        timeout=LIMIT_S,
    )
    if done.returncode != 0:
        raise Unavailable(f"the build of {what} failed:\n{done.stderr.strip()[-1500:]}")
    return output


def load_generator(directory: Path) -> Path:
    command = ["go", "install", "-buildvcs=false", "."]
    return _build("the load generator", command, SOURCES / "load", directory / "load")


def group_members(directory: Path) -> Path:
    command = ["go", "install", "-buildvcs=false", "."]
    return _build("the group's members", command, SOURCES.parent / "large_clusters" / "groups", directory / "members")


def floor(directory: Path) -> Path:
    output = directory / "floor"
    return _build("the floor", ["cc", "-std=c23", "-O2", "-o", str(output), "floor.c"], SOURCES / "floor", output)


def relay(directory: Path) -> Path:
    output = directory / "relay"
    return _build("the relay", ["cc", "-std=c23", "-O2", "-pthread", "-o", str(output), "relay.c"], SOURCES / "relay", output)


def librdkafka(directory: Path) -> Path:
    """Installs the client tests' version of confluent-kafka once, and returns the directory for PYTHONPATH."""
    requirement = next(line for line in REQUIREMENTS.read_text().splitlines() if line.startswith("confluent-kafka=="))
    output = directory / requirement.replace("==", "-")
    if output.exists():
        return output

    command = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(output), requirement]
    return _build("confluent-kafka", command, directory, output)


def nats_server(directory: Path) -> Path:
    """Builds it once from the Go module proxy. The directory must be specific to the version."""
    output = directory / "nats-server"
    if output.exists():
        return output
    return _build("NATS", ["go", "install", f"{NATS_MODULE}@v{NATS_VERSION}"], directory, output)


def floe_binary(root: Path, chosen: str | None) -> Path:
    """The chosen binary, or that of the tree, which is built if it is missing."""
    binary = Path(chosen).absolute() if chosen else root / "target" / "release" / "floe"
    if not chosen and not binary.exists():
        if not shutil.which("cargo"):
            raise Unavailable("cargo is missing; install Rust (rustup.rs), or name a binary with --floe-bin")
        command = ["cargo", "build", "--release", "--bin", "floe", "--target-dir", str(root / "target")]
        if subprocess.run(command, check=False, cwd=root, stdin=subprocess.DEVNULL).returncode != 0:
            raise Unavailable("the build of Floe failed")
    return binary


def floe_version(binary: Path) -> str:
    try:
        done = subprocess.run([binary.absolute(), "--version"], check=False, capture_output=True, text=True, timeout=10)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unavailable(f"{binary} cannot be run ({error}); build Floe: cargo build --release --bin floe") from error
    if done.returncode != 0 or not done.stdout.startswith("floe "):
        raise Unavailable(f"{binary} is not Floe; build it: cargo build --release --bin floe")
    return done.stdout.removeprefix("floe ").strip()
