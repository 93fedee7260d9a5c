"""Runs `floe` as a container engine would: in its own root directory, network and host name, and with a given user.

Like the image, the root directory contains only the binary and its libraries. There are no cgroups, so limits do not apply."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from launcher.cluster import until

from .network import Network
from .tools import run

ENTRYPOINT = "/usr/bin/floe"
DEVICES = ("/dev/null", "/dev/urandom")


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    is_read_only: bool = False


@dataclass(frozen=True)
class Spec:
    image: Path
    host_name: str
    user: str
    environment: dict[str, str]
    mounts: list[Mount]
    is_root_read_only: bool
    working_directory: str = "/"
    # Whether the command gets a process namespace of its own.
    is_process_1: bool = False


def add_mount_points(root: Path) -> None:
    for folder in ("etc", "proc", "dev"):
        (root / folder).mkdir(exist_ok=True)
    for file in ("/etc/hosts", *DEVICES):
        (root / file[1:]).touch()


def build_image(binary: Path, root: Path) -> Path:
    """Creates the root directory that containers of this binary share."""
    listing = run("ldd", binary)
    # Without ld.so.cache, the loader searches only its default folders.
    libraries = [(path, f"/usr/lib/{Path(path).name}" if arrow else path) for arrow, path in re.findall(r"(=> )?(/\S+)", listing)]
    for source, target in [(str(binary), ENTRYPOINT), *libraries]:
        (root / target[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / target[1:])
    add_mount_points(root)
    (root / "etc/nsswitch.conf").write_text("hosts: files\n")
    run("chmod", "-R", "u=rwX,go=rX", root)
    return root


class Container:
    def __init__(self, spec: Spec, network: Network, root: Path) -> None:
        self.spec, self._network, self._root = spec, network, root
        self._namespace = network.attach()
        self.address = self._namespace.address
        self._process: subprocess.Popen[bytes] | None = None
        for mount in spec.mounts:
            (spec.image / mount.target[1:]).mkdir(parents=True, exist_ok=True)
        root.mkdir()
        files = [Mount(network.hosts, "/etc/hosts", True), *(Mount(Path(device), device) for device in DEVICES)]
        for mount in [Mount(spec.image, "/", spec.is_root_read_only), *files, *spec.mounts]:
            run("mount", "--bind", "-o", "ro" if mount.is_read_only else "rw", mount.source, root / mount.target[1:])
        run("mount", "-t", "proc", "proc", root / "proc")

    def start(self, command: Sequence[str], log: Path, stdin: int = subprocess.DEVNULL) -> None:
        prefix = ["unshare", "--pid", "--fork", f"--mount-proc={self._root}/proc"] if self.spec.is_process_1 else []
        with open(log, "ab") as output:
            self._process = subprocess.Popen([*prefix, *self._inside(command)], stdin=stdin, stdout=output, stderr=output)

        if self.spec.is_process_1:
            until(lambda: not self.is_running() or self._has_executed(command[0]), "the command runs", pause_s=0.01)

    def _has_executed(self, program: str) -> bool:
        try:
            return Path(f"/proc/{self.process_id()}/cmdline").read_text().startswith(program)
        except (OSError, ValueError):
            return False

    def process_id(self) -> int:
        """The id of the container's command, as the test sees it."""
        assert self._process
        started = self._process.pid
        if not self.spec.is_process_1:
            return started

        return int(subprocess.run(["pgrep", "--parent", str(started)], capture_output=True).stdout)

    def execute(self, *command: str, text: str = "") -> str:
        """Runs another command in the container, which must succeed."""
        prefix = ["nsenter", f"--target={self.process_id()}", "--pid", "--mount"] if self.spec.is_process_1 else []
        return run(*prefix, *self._inside(command), text=text)

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def user_id(self) -> int:
        [found] = re.findall(r"^Uid:\t(\d+)", Path(f"/proc/{self.process_id()}/status").read_text(), re.MULTILINE)
        return int(found)

    def stop(self, grace_s: float) -> int:
        """Sends SIGTERM, and returns the exit code. It fails where an engine would send SIGKILL."""
        if self.is_running():
            os.kill(self.process_id(), signal.SIGTERM)
        return self.wait(grace_s)

    def wait(self, limit_s: float) -> int:
        assert self._process
        return self._process.wait(limit_s)

    def remove(self) -> None:
        if self._process:
            # The command may have exited by itself, and then has no process id.
            with contextlib.suppress(ProcessLookupError, ValueError):
                if self.is_running():
                    os.kill(self.process_id(), signal.SIGKILL)
            self._process.kill()
            self._process.wait()
        run("umount", "--recursive", "--lazy", self._root)
        self._root.rmdir()
        self._network.detach(self._namespace)

    def _inside(self, command: Sequence[str]) -> list[str]:
        named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.spec.host_name]
        environment = ["env", "-i", "PATH=/usr/bin", *(f"{name}={value}" for name, value in self.spec.environment.items())]
        user, group = self.spec.user.split(":")
        confined = ["unshare", f"--root={self._root}", f"--wd={self.spec.working_directory}", f"--setuid={user}", f"--setgid={group}"]
        return [*self._namespace.enter, *named, *environment, *confined, *command]
