"""Installs what the named suites need. Only the suite `clients` needs anything, and `clients.Python` needs neither Go nor Node.js."""

# mypy: disable-error-code="import-not-found"

import hashlib
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from harness.clients import Layout, go_command
from harness.install import LIMIT_S, _system
from launcher import ROOT

SOURCES = Path(__file__).parent
SHOP = SOURCES / "shop"
CACHE = Path(Layout(str(ROOT)).cached("schemas"))
LOGS, GENERATED = CACHE / "logs", CACHE / "generated"
PYTHON, GO_PROGRAM, JAVASCRIPT_PROGRAM = CACHE / "python" / "bin" / "python", CACHE / "franz-go", CACHE / "javascript" / "orders.js"


def run(*command: object, cwd: Path = SOURCES) -> None:
    subprocess.run([str(word) for word in command], cwd=cwd, stdin=subprocess.DEVNULL, check=True, timeout=LIMIT_S)


def once(install: Callable[[], None], *patterns: str) -> None:
    """Installs a part unless its source files are unchanged."""
    sources = sorted(path for pattern in patterns for path in SOURCES.glob(pattern))
    digest, stamp = hashlib.sha256(b"".join(map(Path.read_bytes, sources))).hexdigest(), CACHE / f"{install.__name__}.stamp"
    if not stamp.exists() or stamp.read_text() != digest:
        install()
        stamp.write_text(digest)


def python() -> None:
    run(sys.executable, "-m", "venv", CACHE / "python")
    run(PYTHON, "-m", "pip", "install", "-q", "-r", "requirements.txt")
    GENERATED.mkdir(exist_ok=True)
    outputs = (f"--python_out={GENERATED}", f"--descriptor_set_out={GENERATED / 'shop.binpb'}", "--include_imports")
    run(PYTHON, "-m", "grpc_tools.protoc", "-I.", *outputs, *(path.relative_to(SOURCES) for path in SHOP.glob("*.proto")))


def go() -> None:
    run(go_command(), "build", "-buildvcs=false", "-o", GO_PROGRAM, ".", cwd=SOURCES / "go")


def javascript() -> None:
    shutil.copytree(SOURCES / "javascript", JAVASCRIPT_PROGRAM.parent, dirs_exist_ok=True)
    run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error", cwd=JAVASCRIPT_PROGRAM.parent)


def main(arguments: list[str]) -> None:
    tests = [test for test in arguments if test.split(".")[0] in ("clients", "validation")]
    if not tests:
        return
    needs_all = not all(test.startswith(("clients.Python", "validation")) for test in tests)
    _system({"python", "go", "javascript-packages"} if needs_all else {"python"}, "--install" in arguments)
    CACHE.mkdir(parents=True, exist_ok=True)
    once(python, "requirements.txt", "shop/*.proto")
    if needs_all:
        once(go, "go/*")
        once(javascript, "javascript/*")


if __name__ == "__main__":
    main(sys.argv[1:])
