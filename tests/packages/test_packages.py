"""The packages in target/packages, installed and started as a user would: the .deb on Debian 11, the image as its
configuration says. Each runs in a root folder, a network and mounts of its own.

Needs root, debootstrap, Podman and, the first time, Debian's packages; scripts/test --full makes what it looks at."""

import gzip
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[2] / "target"))
PACKAGES = TARGET / "packages"
START_LIMIT_S = 60
# In the namespaces that unshare has made; "$1" is the root folder, the rest what chroot is to run.
ENTER = """set -e
ip link set lo up
for dir in proc dev sys; do mkdir -p "$1/$dir"; mount --rbind "/$dir" "$1/$dir"; done
exec chroot "${@:2}"
"""


def package(pattern: str) -> Path:
    """The one file of that name."""
    [found] = PACKAGES.glob(pattern)
    return found


def run(*command: str | Path, text: str = "") -> str:
    """What a command prints; fails with what it says."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=600)
    if done.returncode != 0:
        raise AssertionError(f"{command} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def script(path: Path, line: str) -> None:
    """Writes an executable shell script of one line."""
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)


class Node:
    """A node in a root folder, started by `command` as `user`."""

    def __init__(self, root: Path, user: str, command: list[str]) -> None:
        self.root = root
        enter = ["unshare", "--mount", "--net", "bash", "-c", ENTER, "bash", str(root)]
        self.process = subprocess.Popen([*enter, f"--userspec={user}", str(root), *command])

    def floe(self, *arguments: str, text: str = "") -> str:
        """The node's own program, beside it."""
        beside = ["nsenter", f"--target={self.process.pid}", "--mount", "--net", "chroot", str(self.root)]
        return run(*beside, "/usr/bin/floe", *arguments, text=text)

    def serve_a_record(self) -> None:
        """Waits until the node serves, and writes and reads a record."""
        deadline = time.monotonic() + START_LIMIT_S
        while True:
            try:
                self.floe("topic", "create", "greetings", "--if-not-exists")
                break
            except AssertionError as error:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise AssertionError("the node does not serve") from error
                time.sleep(0.1)
        self.floe("produce", "greetings", text="hello\n")
        assert self.floe("consume", "greetings", "--last", "1") == "hello\n"

    def user_id(self) -> int:
        """Who the process is."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        [found] = re.findall(r"^Uid:\t(\d+)", status, re.MULTILINE)
        return int(found)

    def stop(self) -> int:
        """Its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(timeout=30)


@unittest.skipIf(os.geteuid() != 0, "root folders need privileges")
class Packages(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(tempfile.mkdtemp(prefix="floe-packages-"))
        self.addCleanup(shutil.rmtree, self.dir, ignore_errors=True)

    def start(self, root: Path, user: str, command: list[str]) -> Node:
        node = Node(root, user, command)
        self.addCleanup(node.process.wait)
        self.addCleanup(node.process.kill)
        return node

    def debian_11(self) -> Path:
        """A fresh root directory of Debian 11, with the package at /floe.deb."""
        base = TARGET / "debian-11"
        if not (base / "complete").exists():
            shutil.rmtree(base, ignore_errors=True)
            run("debootstrap", "--variant=minbase", "--include=systemd", "bullseye", base)
            (base / "complete").touch()
        root = self.dir / "root"
        run("cp", "-a", base, root)
        # An installed system has it.
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        shutil.copy(package("floe_*.deb"), root / "floe.deb")
        return root

    def unpack_image(self) -> tuple[Path, Any]:
        """The root directory of the image, and its configuration."""
        image, root = self.dir / "image", self.dir / "root"
        run("mkdir", image, root)
        run("tar", "-xf", package("floe-*.image.tar"), "-C", image)
        [described] = json.loads((image / "manifest.json").read_text())
        for layer in described["Layers"]:
            run("tar", "--numeric-owner", "-xf", image / layer, "-C", root)
        return root, json.loads((image / described["Config"]).read_text())["config"]

    def test_the_program_needs_no_glibc_above_that_of_debian_11(self) -> None:
        run("tar", "-xzf", package("floe-*.tar.gz"), "-C", self.dir)
        [program] = self.dir.glob("floe-*/floe")
        needed = re.findall(r"GLIBC_(\d+)\.(\d+)", run("objdump", "-T", program))
        newest = max((int(major), int(minor)) for major, minor in needed)
        self.assertLessEqual(newest, (2, 31))
        self.assertTrue(run(program, "version").startswith("floe "))

    def test_the_deb_installs_on_debian_11_and_its_service_runs_as_its_user(self) -> None:
        root = self.debian_11()
        said = run("chroot", root, "dpkg", "--install", "/floe.deb")
        self.assertIn("systemctl enable --now floe", said)
        verify = ["unshare", "--mount", "--net", "bash", "-c", ENTER, "bash", str(root), str(root)]
        self.assertEqual(run(*verify, "systemd-analyze", "verify", "floe.service"), "")

        unit = (root / "usr/lib/systemd/system/floe.service").read_text()
        [command] = re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)
        [user] = re.findall(r"^User=(.*)", unit, re.MULTILINE)
        node = self.start(root, user, command.split())
        node.serve_a_record()
        data = root / "var/lib/floe"
        self.assertNotEqual(node.user_id(), 0)
        self.assertEqual({file.stat().st_uid for file in [data, *data.rglob("*")]}, {node.user_id()})
        self.assertEqual(node.stop(), 0)

        # An update keeps what was set, and a removal the records.
        config = root / "etc/floe/floe.toml"
        config.write_text(config.read_text() + "# mine\n")
        run("chroot", root, "dpkg", "--install", "/floe.deb")
        self.assertIn("# mine", config.read_text())
        self.assertIn("rm -r /var/lib/floe", run("chroot", root, "dpkg", "--purge", "floe"))
        self.assertFalse(config.exists())
        self.assertTrue(any(data.iterdir()))

    def test_removing_the_deb_obeys_policy_and_only_purging_disables_the_service(self) -> None:
        root = self.debian_11()
        run("chroot", root, "dpkg", "--install", "/floe.deb")
        run("chroot", root, "systemctl", "enable", "floe")
        link = root / "etc/systemd/system/multi-user.target.wants/floe.service"
        # From here on systemd seems to run, and systemctl only records its arguments.
        (root / "run/systemd/system").mkdir(parents=True, exist_ok=True)
        calls = root / "calls"
        script(root / "bin/systemctl", 'echo "$@" >>/calls')
        for policy, is_stopped in [(101, False), (0, True)]:
            script(root / "usr/sbin/policy-rc.d", f"exit {policy}")
            run("chroot", root, "dpkg", "--install", "/floe.deb")
            run("chroot", root, "dpkg", "--remove", "floe")
            self.assertNotIn("disable", calls.read_text())
            self.assertEqual("stop floe.service" in calls.read_text(), is_stopped)
        self.assertTrue(link.is_symlink())
        run("chroot", root, "dpkg", "--purge", "floe")
        self.assertFalse(link.is_symlink())

    def test_the_service_is_restarted_without_a_limit(self) -> None:
        run("dpkg-deb", "--extract", package("floe_*.deb"), self.dir)
        unit = (self.dir / "usr/lib/systemd/system/floe.service").read_text().splitlines()
        self.assertLessEqual({"Restart=on-failure", "RestartSec=2", "StartLimitIntervalSec=0"}, set(unit))

    def test_every_package_has_the_notices_of_what_it_contains(self) -> None:
        run("dpkg-deb", "--extract", package("floe_*.deb"), self.dir / "deb")
        run("tar", "-xzf", package("floe-*.tar.gz"), "-C", self.dir)
        image, _ = self.unpack_image()
        deb = self.dir / "deb/usr/share/doc/floe"
        [in_tarball] = self.dir.glob("floe-*/THIRD-PARTY-NOTICES")
        for file in [deb / "copyright", in_tarball, image / "usr/share/doc/floe/THIRD-PARTY-NOTICES"]:
            # A crate, C code that a crate bundles, and a JavaScript library.
            for holder in ["Tokio Contributors", "Meta Platforms", "Jason Miller"]:
                self.assertTrue(holder in file.read_text(encoding="utf-8"), f"{file} lacks {holder}")
        self.assertTrue(gzip.decompress((deb / "changelog.gz").read_bytes()).startswith(b"floe ("))
        self.assertIn("glibc", (image / "usr/share/doc/libc6/SOURCE").read_text())
        self.assertTrue((image / "usr/share/doc/libc6/copyright").exists())
        self.assertTrue((image / "usr/share/common-licenses/LGPL-2.1").exists())

    def test_podman_loads_the_image_under_the_name_floe(self) -> None:
        storage = [f"--{name}={self.dir / name}" for name in ["root", "runroot", "tmpdir"]]
        podman = ["podman", *storage, "--storage-driver=vfs", "--events-backend=none", "--cgroup-manager=cgroupfs"]
        run(*podman, "load", "--input", package("floe-*.image.tar"))
        [image] = json.loads(run(*podman, "image", "inspect", "floe"))
        version = image["Labels"]["org.opencontainers.image.version"]
        self.assertCountEqual(image["RepoTags"], ["docker.io/library/floe:latest", f"docker.io/library/floe:{version}"])
        self.assertEqual(image["Config"]["Entrypoint"], ["/usr/bin/floe"])

    def test_the_image_starts_as_its_configuration_says(self) -> None:
        root, config = self.unpack_image()
        node = self.start(root, config["User"], config["Entrypoint"] + config["Cmd"])
        node.serve_a_record()
        self.assertEqual(f"{node.user_id()}:{node.user_id()}", config["User"])
        self.assertEqual(node.stop(), 0)


if __name__ == "__main__":
    unittest.main()
