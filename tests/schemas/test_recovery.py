"""`floe log survive` on a disk that has missed schemas."""

import shutil
import subprocess

from launcher.cluster import until

from .case import FloeTest, avro_record
from .nodes import LIMIT_S


class Survive(FloeTest):
    def setUp(self) -> None:
        super().setUp()
        self.register("Kept")
        self.floe.stop(1)
        self.data, self.stale = self.floe.data_directory(1), self.directory / "stale"
        shutil.copytree(self.data, self.stale)

    def register(self, name: str) -> int:
        return self.registry.register(name, avro_record(name))

    def survive(self, *options: str) -> str:
        """Starts the node from the stale disk, and returns the command's messages."""
        shutil.rmtree(self.data)
        shutil.copytree(self.stale, self.data)
        done = subprocess.run([self.floe.binary, "log", "survive", self.data, "--accept-loss", *options], capture_output=True, text=True, check=False, timeout=LIMIT_S)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.floe.start(1, seeds=self.nodes)
        return done.stderr

    def test_two_attempts_allocate_different_ids(self) -> None:
        self.survive()
        first = self.register("First")
        self.floe.stop(1)
        self.survive()
        self.assertNotEqual(self.register("Second"), first)

    def test_invalid_settings_stop_a_recovery_that_they_could_provide_with_backups(self) -> None:
        command = [self.floe.binary, "log", "survive", str(self.stale), "--accept-loss"]
        for invalid, code in ((f"--config={self.directory / 'missing.toml'}", 3), ("--set=remote.ulr=/bucket", 2), ("--set=remote.url=relative", 2)):
            done = subprocess.run([*command, invalid], capture_output=True, text=True, check=False, timeout=LIMIT_S)
            self.assertEqual((done.returncode, done.stdout), (code, ""), done.stderr)
            self.assertIn("--without-bucket", done.stderr)
        self.survive(invalid, "--without-bucket")

    def test_a_bucket_without_a_backup_of_the_cluster_is_reported(self) -> None:
        bucket = self.directory / "bucket"
        bucket.mkdir()
        self.assertIn("has no backup of this cluster", self.survive(f"--set=remote.url={bucket}"))

    def test_a_disk_from_before_the_first_backup_gets_the_schemas_of_the_bucket(self) -> None:
        bucket = self.directory / "bucket"
        bucket.mkdir()
        self.floe.settings += [f"remote.url={bucket}", "remote.backup_interval=5s"]
        self.floe.start(1, seeds=self.nodes)
        missed = self.register("Missed")
        until(lambda: any(b"Missed" in path.read_bytes() for path in bucket.glob("*/backups/*") if not path.suffix), "a backup has the schema", LIMIT_S)
        self.floe.stop(1)
        messages = self.survive(*(f"--set={setting}" for setting in self.floe.settings_of(1, self.nodes)))
        self.assertEqual(self.registry.ask(f"/schemas/ids/{missed}")["schema"], avro_record("Missed"))
        self.assertIn("kept from the newest backup: 2", messages)
        self.assertNotIn("has no backup of this cluster", messages)
