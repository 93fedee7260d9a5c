"""The steps of scripts/release, in a copy of the files that they read.

The registry is a real one on the loopback interface. GitHub's command line is replaced by a script that prints its arguments."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
VERSION = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
VERSIONED_FILES = ["Cargo.toml", "CHANGELOG.md", "Dockerfile", "packaging/helm/floe/Chart.yaml"]
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
MANIFEST_TYPES = "application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json"
LIMIT_S = 120


def fetch(url: str) -> Any:
    request = urllib.request.Request(url, headers={"Accept": MANIFEST_TYPES})
    with urllib.request.urlopen(request, timeout=LIMIT_S) as response:
        return json.load(response)


class Steps(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(tempfile.mkdtemp(prefix="floe-release-"))
        self.addCleanup(shutil.rmtree, self.dir)

        shutil.copytree(ROOT / "scripts", self.dir / "scripts")
        for name in VERSIONED_FILES:
            (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.dir / name)

        # Between releases, the changelog begins with changes that have no version yet.
        changelog = self.dir / "CHANGELOG.md"
        changelog.write_text(re.sub(r"(?ms)^## Unreleased\n.*?(?=^## )", "", changelog.read_text()))

        self.dist = self.dir / "target/dist"
        self.dist.mkdir(parents=True)
        for architecture, machine in MACHINES.items():
            for name in (f"floe_{VERSION}_{architecture}.deb", f"floe-{VERSION}-{machine}.tar.gz", f"floe-{VERSION}-{machine}.image.tar"):
                (self.dist / name).write_text(name)

        gh = self.dir / "gh"
        gh.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
        gh.chmod(0o755)
        # None of the user's credentials reach the steps.
        self.environment = {"PATH": f"{self.dir}:{os.environ['PATH']}", "HOME": str(self.dir)}

    def release(self, *arguments: str, status: int = 0) -> str:
        """The step's output, or its error messages if it is expected to fail."""
        command = [str(self.dir / "scripts/release"), *arguments]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=LIMIT_S)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr if status else done.stdout

    def start_registry(self) -> str:
        """Returns its address, which the steps may use without TLS."""
        settings = self.dir / "registry.yaml"
        storage = {"filesystem": {"rootdirectory": str(self.dir / "registry")}}
        settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:0"}}))

        log = self.dir / "registry.log"
        with log.open("w") as output:
            registry = subprocess.Popen(["docker-registry", "serve", settings], stdout=output, stderr=output)
        self.addCleanup(registry.wait)
        self.addCleanup(registry.kill)

        deadline = time.monotonic() + LIMIT_S
        while not (found := re.search(r"listening on ([\d.:]+)", log.read_text())):
            self.assertTrue(registry.poll() is None and time.monotonic() < deadline, log.read_text())
            time.sleep(0.05)

        registries = self.dir / ".config/containers/registries.conf"
        registries.parent.mkdir(parents=True)
        registries.write_text(f'[[registry]]\nlocation = "{found[1]}"\ninsecure = true\n')
        return found[1]

    def test_the_tag_must_match_every_version(self) -> None:
        self.release("check", f"v{VERSION}")

        for file in map(self.dir.joinpath, VERSIONED_FILES):
            text = file.read_bytes()
            file.write_bytes(text.replace(VERSION.encode(), f"{VERSION}0".encode()))
            self.assertIn(file.name, self.release("check", f"v{VERSION}", status=1))
            file.write_bytes(text)

    def test_a_binary_of_another_version_is_refused(self) -> None:
        self.environment |= {"FLOE_BIN": "/bin/echo", "FLOE_GLIBC": "99"}
        self.assertIn(f"is not Floe {VERSION}", self.release("build", status=1))

    def test_the_notes_have_one_version_and_absolute_links(self) -> None:
        (self.dir / "CHANGELOG.md").write_text(f"# Changelog\n## {VERSION}\n### Fixed\n[a](a.md#b) [c](https://c.example)\n## 0.0.1\nOld\n")
        self.environment |= {"GITHUB_SERVER_URL": "https://git.example", "GITHUB_REPOSITORY": "a/floe"}
        self.assertEqual(self.release("notes"), f"### Fixed\n[a](https://git.example/a/floe/blob/v{VERSION}/a.md#b) [c](https://c.example)\n")

    def test_every_package_is_published_with_its_checksum(self) -> None:
        packages = list(self.dist.iterdir())
        (self.dist / "floe_0.0.1_amd64.deb").write_text("an earlier release")

        self.release("checksums")
        sums = self.dist / "SHA256SUMS"
        self.assertCountEqual(sums.read_text().splitlines(), [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in packages])

        arguments = self.release("publish").splitlines()
        self.assertEqual(arguments[:3], ["release", "create", f"v{VERSION}"])
        self.assertCountEqual([file for file in map(Path, arguments) if file.parent == self.dist], [*packages, sums])

    def test_a_changed_or_missing_package_stops_the_release(self) -> None:
        self.release("checksums")
        package = self.dist / f"floe_{VERSION}_arm64.deb"

        package.write_text("changed")
        self.assertIn("do not match", self.release("publish", status=1))

        package.unlink()
        self.assertIn(package.name, self.release("checksums", status=1))

    def test_one_tag_has_both_images_with_their_health_checks(self) -> None:
        for architecture, machine in MACHINES.items():
            options = ["--program=/bin/true", "--notices=LICENSE", f"--architecture={architecture}", f"--version={VERSION}"]
            image = self.dist / f"floe-{VERSION}-{machine}.image.tar"
            subprocess.run([sys.executable, "-B", "packaging/image/archive.py", *options, str(image)], cwd=ROOT, check=True)
        self.release("checksums")

        address = self.start_registry()
        self.environment |= {"REGISTRY_USER": "tester", "REGISTRY_PASSWORD": "any"}
        self.release("push-image", f"{address}/floe")

        api = f"http://{address}/v2/floe"
        entries = fetch(f"{api}/manifests/{VERSION}")["manifests"]
        self.assertCountEqual([entry["platform"]["architecture"] for entry in entries], MACHINES)
        for entry in entries:
            manifest = fetch(f"{api}/manifests/{entry['digest']}")
            described = fetch(f"{api}/blobs/{manifest['config']['digest']}")
            self.assertEqual(described["architecture"], entry["platform"]["architecture"])
            self.assertIn("Healthcheck", described["config"])
