"""A model of `docker run`: it starts an image as its configuration says, as process 1, with volumes and published ports."""

import json
import os
import re
import subprocess
import sys
import tomllib
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from launcher.cluster import until

from .container import Container, Mount, Spec, add_mount_points
from .network import Address, Forwarder, Network
from .tools import PACKAGING, ROOT, DeployTest, floe_binary, run

DATA_DIR = "/var/lib/floe"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


@dataclass(frozen=True)
class Image:
    root: Path
    config: dict[str, Any]


def packaged_image(program: Path, directory: Path) -> Image:
    """Packs an image as scripts/package does, and unpacks it into a new directory."""
    root = directory / "root"
    root.mkdir(parents=True)

    archive = directory / "image.tar"
    options = ["--program", program, "--notices", ROOT / "LICENSE", "--architecture", "amd64", "--version", VERSION]
    run(sys.executable, PACKAGING / "image/archive.py", *options, archive)
    run("tar", "-xf", archive, "-C", directory)

    [described] = json.loads((directory / "manifest.json").read_text())
    [layer] = described["Layers"]
    run("tar", "-xf", directory / layer, "-C", root)
    return Image(root, json.loads((directory / described["Config"]).read_text())["config"])


def get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as response:
        return str(response.read().decode())


def is_served(url: str) -> bool:
    try:
        get(url)
    except OSError:
        return False
    return True


def address_of(container: Container, port: int) -> Address:
    return container.address, port


class EngineTest(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.image = self.load_image()
        add_mount_points(self.image.root)

        self.network = Network(self.directory)
        self.addCleanup(self.network.close)
        self._names: dict[Container, str] = {}

    def load_image(self) -> Image:
        return packaged_image(floe_binary(), self.directory / "image")

    def volume(self, name: str, target: str = DATA_DIR) -> Mount:
        """Creates a volume, which gets the owner and the mode of its mount point in the image."""
        template = (self.image.root / target[1:]).stat()
        source = self.directory / name

        source.mkdir()
        source.chmod(template.st_mode)
        os.chown(source, template.st_uid, template.st_gid)
        return Mount(source, target)

    def create(
        self,
        *,
        volumes: Sequence[Mount] = (),
        ports: dict[int, int] | None = None,
        environment: dict[str, str] | None = None,
        user: str | None = None,
        is_read_only: bool = False,
    ) -> Container:
        """`ports` maps ports of the host to those of the container."""
        name = f"container-{len(self._names) + 1}"
        spec = Spec(
            image=self.image.root,
            host_name="3f2a9c0de1b7",
            user=user or self.image.config["User"],
            environment=environment or {},
            mounts=list(volumes) or [self.volume(f"{name}-data")],
            is_root_read_only=is_read_only,
            working_directory=self.image.config["WorkingDir"],
            is_process_1=True,
        )

        container = Container(spec, self.network, self.directory / name)
        self.addCleanup(container.remove)
        self._names[container] = name

        for published, target in (ports or {}).items():
            self.addCleanup(Forwarder(("127.0.0.1", published), partial(address_of, container, target)).close)

        return container

    def launch(self, container: Container, *arguments: str, stdin: int = subprocess.DEVNULL) -> Container:
        """Any arguments replace the image's command."""
        log = self.logs / f"{self._names[container]}.log"
        if log.exists():
            with open(log.with_suffix(".earlier.log"), "ab") as earlier:
                earlier.write(log.read_bytes())
            log.unlink()

        container.start([*self.image.config["Entrypoint"], *(arguments or self.image.config["Cmd"])], log, stdin)
        return container

    def output(self, container: Container) -> str:
        """What the container has printed since its last start."""
        return (self.logs / f"{self._names[container]}.log").read_text()

    def await_output(self, container: Container, pattern: str) -> None:
        until(lambda: bool(re.search(pattern, self.output(container))) or not container.is_running(), f"the output has {pattern}")
        self.assertRegex(self.output(container), pattern)

    def passes(self, container: Container, health_check: Sequence[str]) -> bool:
        self.assertTrue(container.is_running(), f"the container has exited: {self.output(container)}")
        form, *command = health_check
        self.assertEqual(form, "CMD", "the image has no shell")

        try:
            container.execute(*command)
        except AssertionError:
            return False
        return True

    def await_image_check(self, container: Container) -> None:
        until(lambda: self.passes(container, self.image.config["Healthcheck"]["Test"]), "the container is healthy", pause_s=0.3)
