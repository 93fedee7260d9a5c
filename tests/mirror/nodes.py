"""Three real Floe nodes with a directory of sources, and the `floe mirror` commands."""

import json
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from deploy import page
from launcher import NODES, floe_binary, free_base_port
from launcher.cluster import CheckFailure, Cluster

from .install import FIRST_PORT
from .sites import LIMIT_S, MirrorSite, eventually


class Floe(Cluster):
    site: MirrorSite

    def __init__(self, directory: Path, *settings: str) -> None:
        super().__init__(floe_binary(), directory, free_base_port(range(FIRST_PORT + 100, FIRST_PORT + 450, 50)))
        self.sources = directory / "sources"
        self.sources.mkdir(parents=True)
        self.settings = [f"cluster.name={directory.name}", f"mirror.sources={self.sources}", "topics.auto_create=false", *settings]
        self.bootstrap = ",".join(self.address(node, "kafka") for node in NODES)

    @classmethod
    @contextmanager
    def running(cls, directory: Path, logs: Path, *settings: str, is_secured: bool = False, tests_failover: bool = False) -> Iterator["Floe"]:
        """Starts a cluster. Afterwards, it keeps the logs and deletes the data."""
        floe = cls(directory, *settings)
        floe.tests_failover = tests_failover
        try:
            if is_secured:
                secured = page.secured_cluster(directory, NODES)
                (directory / "password").chmod(0o600)
                floe.settings += secured.settings
                floe.client_options = secured.client_options
                page.start(floe, NODES)
            else:
                floe.start(*NODES)
            floe.site = MirrorSite(page.client_settings(floe, "admin") if is_secured else {"bootstrap.servers": floe.bootstrap})
            yield floe
        finally:
            floe.end()
            logs.mkdir(parents=True, exist_ok=True)
            for log in directory.glob("*.log"):
                shutil.copy(log, logs / f"{directory.name}-{log.name}")
            shutil.rmtree(directory)

    def define(self, source: str, bootstrap: str, **keys: str) -> None:
        """Writes the file of a source in one step, because the nodes may read it at any time."""
        draft = self.directory / "draft"
        draft.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in {"bootstrap": bootstrap.split(","), **keys}.items()))
        draft.replace(self.sources / f"{source}.toml")

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail."""
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False, timeout=2 * LIMIT_S)

    def mirrored(self) -> dict[str, Any]:
        """Returns the status of each mirrored topic."""
        return {row["topic"]: row for mirror in self.try_ask("mirror", "status") or [] for row in mirror["topics"]}

    def await_state(self, state: str, *topics: str) -> None:
        def is_reached() -> bool:
            rows = self.mirrored()
            return all(rows[topic]["state"] == state for topic in topics)

        with self._showing_status():
            eventually(is_reached, f"{', '.join(topics[:5])} are {state}")

    def await_copied(self, source: MirrorSite, *topics: str) -> None:
        """Waits until the topics follow their source, and end where it ends."""
        with self._showing_status():
            eventually(lambda: all(self.site.ends(topic) == source.ends(topic) for topic in topics), f"{', '.join(topics)} are copied")
        self.await_state("following", *topics)

    def await_finding(self, text: str) -> float:
        with self._showing_status():
            return eventually(lambda: text in self.attempt("doctor", "-o", "json").stdout, f"floe doctor reports '{text}'")

    @contextmanager
    def _showing_status(self) -> Iterator[None]:
        try:
            yield
        except CheckFailure as failure:
            status = self.attempt("mirror", "status")
            raise CheckFailure(f"{failure}\n{status.stdout[:3000]}{status.stderr}{self.attempt('doctor').stdout}") from None

    def copied_bytes(self) -> list[float]:
        """Returns what each node has copied since it was started."""
        return [self.metrics(node)["floe_mirror_bytes_total"] for node in self.nodes]

    def processes(self) -> list[int]:
        return [process.pid for process in self.nodes.values()]

    @contextmanager
    def paused(self) -> Iterator[None]:
        for process in self.nodes.values():
            process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in self.nodes.values():
                process.send_signal(signal.SIGCONT)
