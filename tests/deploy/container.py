"""Runs `floe` as a container engine would: in its own root directory, network and host name, and with a given user.

Like the image, the root directory contains only the binary and its libraries. There are no cgroups, so limits do not apply."""

import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .network import Network
from .tools import run

IMAGE_USER_ID = 10001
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


def build_image(binary: Path, root: Path) -> Path:
    """Creates the root directory that containers of this binary share."""
    libraries = re.findall(r"/\S+", run("ldd", binary))
    for source, target in [(str(binary), ENTRYPOINT), *zip(libraries, libraries)]:
        (root / target[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / target[1:])
    for folder in ("etc", "proc", "dev"):
        (root / folder).mkdir()
    for file in ("/etc/hosts", *DEVICES):
        (root / file[1:]).touch()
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

    def start(self, command: Sequence[str], log: Path) -> None:
        with open(log, "ab") as output:
            self._process = subprocess.Popen(self._inside(command), stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def execute(self, *command: str, text: str = "") -> str:
        """Runs another command in the container, which must succeed."""
        return run(*self._inside(command), text=text)

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def user_id(self) -> int:
        assert self._process
        [found] = re.findall(r"^Uid:\t(\d+)", Path(f"/proc/{self._process.pid}/status").read_text(), re.MULTILINE)
        return int(found)

    def stop(self, grace_s: float) -> int:
        """Sends SIGTERM, and returns the exit code. It fails where an engine would send SIGKILL."""
        assert self._process
        self._process.terminate()
        return self._process.wait(grace_s)

    def remove(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
        run("umount", "--recursive", "--lazy", self._root)
        self._root.rmdir()
        self._network.detach(self._namespace)

    def _inside(self, command: Sequence[str]) -> list[str]:
        named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.spec.host_name]
        environment = ["env", "-i", "PATH=/usr/bin", *(f"{name}={value}" for name, value in self.spec.environment.items())]
        chroot = shutil.which("chroot") or "chroot"
        return [*self._namespace.enter, *named, *environment, chroot, f"--userspec={self.spec.user}", str(self._root), *command]
