"""A model of `docker build`: it reads a Dockerfile and executes its instructions, each RUN in a root directory of its own.

This machine's system directories, Rust toolchain and downloaded crates stand in for the base image. They are read-only.
An instruction or option that the model does not know is an error."""

import json
import os
import re
import shlex
import shutil
import subprocess
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from string import Template
from typing import Any

from .engine import Image
from .tools import run

BUILD_LIMIT_S = 2 * 3600
HEALTH_OPTIONS = {"interval": "Interval", "timeout": "Timeout", "start-period": "StartPeriod"}


def instructions(dockerfile: Path) -> list[list[str]]:
    """Each keyword with the rest of its line."""
    text = re.sub(r"^\s*#.*\n", "", dockerfile.read_text(), flags=re.MULTILINE)
    return [line.split(maxsplit=1) for line in text.replace("\\\n", "").splitlines() if line]


def copy_context(checkout: Path, context: Path) -> None:
    """Copies what .dockerignore admits. The last pattern that matches decides."""
    patterns = [line for line in (checkout / ".dockerignore").read_text().splitlines() if line and not line.startswith("#")]

    def is_ignored(folder: str, name: str) -> bool:
        for pattern in reversed(patterns):
            glob = pattern.removeprefix("!").removeprefix("**/")
            assert "/" not in glob, f"the model does not know the pattern {pattern}"

            if ("**/" in pattern or Path(folder) == checkout) and fnmatchcase(name, glob):
                return not pattern.startswith("!")
        return False

    shutil.copytree(checkout, context, symlinks=True, ignore=lambda folder, names: [name for name in names if is_ignored(folder, name)])


def pairs(text: str) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(text))


def health_check(text: str) -> dict[str, Any]:
    options, command = text.split("CMD ")
    check: dict[str, Any] = {"Test": ["CMD", *json.loads(command)]}

    for option, seconds in pairs(options).items():
        check[HEALTH_OPTIONS[option.removeprefix("--")]] = int(seconds.removesuffix("s")) * 10**9
    return check


@dataclass
class Stage:
    root: Path
    base: str
    variables: dict[str, str] = field(default_factory=dict)
    config: dict[str, Any] = field(default_factory=lambda: {"WorkingDir": "/"})

    def path(self, name: str) -> Path:
        return self.root / Path(self.config["WorkingDir"], name).relative_to("/")

    def configure(self, keyword: str, text: str) -> None:
        match keyword:
            case "ENV":
                self.variables.update(pairs(text))
                self.config.setdefault("Env", []).extend(shlex.split(text))
            case "WORKDIR":
                self.path(text).mkdir(parents=True, exist_ok=True)
                self.config["WorkingDir"] = text
            case "LABEL":
                self.config["Labels"] = pairs(text)
            case "USER":
                self.config["User"] = text
            case "VOLUME":
                self.config["Volumes"] = {text: {}}
            case "EXPOSE":
                self.config["ExposedPorts"] = {port: {} for port in text.split()}
            case "HEALTHCHECK":
                self.config["Healthcheck"] = health_check(text)
            case "ENTRYPOINT" | "CMD":
                self.config[keyword.title()] = json.loads(text)
            case _:
                raise AssertionError(f"the model does not know the instruction {keyword}")

    def run(self, command: str, log: Path) -> None:
        assert self.base != "scratch", "an empty image has no shell"
        # The loader's cache in /etc can name libraries in /opt, such as those of a separately installed GCC.
        mounts = {name: Path("/", name) for name in ("usr", "etc", "bin", "lib", "lib64", "opt", "dev", "var/lib/dpkg")}
        mounts["rust"] = Path(run("rustc", "--print", "sysroot").strip())
        mounts["cargo/registry"] = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "registry")

        for folder in ("tmp", "proc"):
            (self.root / folder).mkdir(exist_ok=True)
        steps = [["mount", "-t", "proc", "proc", str(self.root / "proc")]]

        for name, source in mounts.items():
            target = self.root / name
            if source.is_symlink() and source.parent == Path("/"):
                steps.append(["ln", "-sfn", os.readlink(source), str(target)])
            elif source.exists():
                target.mkdir(parents=True, exist_ok=True)
                steps.append(["mount", "--bind", "-o", "ro", str(source), str(target)])

        variables = {"PATH": "/rust/bin:/usr/bin:/bin", "CARGO_HOME": "/cargo", "CARGO_NET_OFFLINE": "true", **self.variables}
        environment = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        steps.append([*environment, "unshare", f"--root={self.root}", f"--wd={self.config['WorkingDir']}", "/bin/sh", "-c", command])

        # The mounts exist only in this namespace, so deleting the stage never reaches them.
        with open(log, "wb") as output:
            script = " && ".join(map(shlex.join, steps))
            done = subprocess.run(["unshare", "--mount", "sh", "-c", script], stdout=output, stderr=output, timeout=BUILD_LIMIT_S)
        assert done.returncode == 0, f"RUN {command} failed: {log.read_text()[-4000:]}"


class Builder:
    def __init__(self, directory: Path, logs: Path, arguments: dict[str, str]) -> None:
        self.context = directory / "context"
        self.stages: dict[str, Stage] = {}
        # The output of each RUN, in order.
        self.outputs: list[str] = []
        self._directory = directory
        self._logs = logs
        self._arguments = arguments

    def build(self, checkout: Path, target: str | None = None) -> Image:
        """Builds all stages, or stops after `target`."""
        copy_context(checkout, self.context)
        preamble = Stage(self._directory, "scratch")
        stage = preamble

        for keyword, text in instructions(checkout / "Dockerfile"):
            match keyword:
                case "FROM" if target in self.stages:
                    break
                case "FROM":
                    stage = self._begin(Template(text).substitute(preamble.variables))
                case "ARG":
                    stage.variables.update({name: self._arguments.get(name, default) for name, default in pairs(text).items()})
                case "COPY":
                    self._copy(stage, text.split())
                case "RUN":
                    log = self._logs / f"{self._directory.name}-{len(self.outputs) + 1}.log"
                    stage.run(text, log)
                    self.outputs.append(log.read_text())
                case _:
                    stage.configure(keyword, text)

        return Image(stage.root, stage.config)

    def compiled_crates(self) -> list[set[str]]:
        """The crates that each step has compiled, for the steps that have compiled any."""
        return [set(crates) for output in self.outputs if (crates := re.findall(r"Compiling (\S+)", output))]

    def _begin(self, text: str) -> Stage:
        base, _, name = text.partition(" AS ")
        assert base not in self.stages, "the model does not know stages that extend another"

        stage = Stage(self._directory / f"stage-{len(self.stages)}", base)
        stage.root.mkdir()
        self.stages[name] = stage
        return stage

    def _copy(self, stage: Stage, words: list[str]) -> None:
        """Like Docker, this keeps modes and modification times, and owners only between stages."""
        origin = self.context
        if words[0].startswith("--from="):
            origin = self.stages[words.pop(0).removeprefix("--from=")].root

        *sources, target = words
        for name in sources:
            source = origin / name.lstrip("/")
            run("cp", "--archive", f"{source}/." if source.is_dir() else source, stage.path(target))
