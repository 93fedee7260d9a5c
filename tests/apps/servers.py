"""App servers, a backend that signs tokens with PyJWT, and a test case that has both and a cluster."""

# mypy: disable-error-code="import-not-found"

import json
import os
import shutil
import subprocess
import tempfile
import time
import unittest
import urllib.error
import urllib.request
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any, ClassVar

import jwt
from deploy.tools import run
from launcher import floe_binary, free_base_port
from launcher.cluster import Cluster, check, until

CACHE = Path(os.environ["FLOE_APPS_CACHE"])
# The nodes use the first 50 ports, and each app server two of the next 30.
BASE_PORT = int(os.environ.get("FLOE_APPS_BASE_PORT") or free_base_port(range(28000, 30000, 100), 100))
PROXY_PORT = BASE_PORT + 80
PAGE_PORT = BASE_PORT + 81
ORIGIN = f"http://localhost:{PAGE_PORT}"
TOPIC = "positions"
LIMIT_S = 60

Grant = dict[str, Any]


def grant(key: str, *allow: str, topic: str = TOPIC, kind: str = "key") -> Grant:
    return {"topic": topic, kind: key, "allow": allow}


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def is_served(url: str) -> bool:
    try:
        urllib.request.urlopen(url, timeout=LIMIT_S).close()
    except urllib.error.HTTPError as refusal:
        refusal.close()
        return False
    except OSError:
        return False
    return True


def keep_logs(directory: Path, name: str) -> None:
    logs = CACHE / "logs" / name
    logs.mkdir(parents=True, exist_ok=True)

    for log in directory.glob("*.log"):
        shutil.copy(log, logs)


def issue_certificate(directory: Path) -> None:
    """Writes `live.pem` and `live.key` for localhost, and their `live-ca.pem`."""
    issuer = directory / "live-certificates"
    run(floe_binary(), "cert", "ca", "--dir", issuer)
    run(floe_binary(), "cert", "node", "--id", 1, "--cluster", "live", "--dir", issuer)

    for issued, name in {"ca.pem": "live-ca.pem", "node-1.pem": "live.pem", "node-1.key": "live.key"}.items():
        shutil.copy(issuer / issued, directory / name)


class Backend:
    """Runs `floe apps init` in a directory, and signs with its key."""

    def __init__(self, directory: Path, *options: str) -> None:
        run(floe_binary(), "apps", "init", "--config", directory / "apps.toml", *options)
        self.key = jwt.Key.load((directory / "signing.pem").read_bytes(), "ES256")

    def token(self, *grants: Grant, lifetime_s: int = 900, **claims: object) -> str:
        """Each token has a new user, unless `sub` is given."""
        usual = {"iss": "floe-apps", "aud": "floe-apps", "sub": str(uuid.uuid4()), "exp": int(time.time()) + lifetime_s, "floe_grants": grants}
        return str(jwt.encode(usual | claims, self.key, "ES256"))


class AppServer:
    """`floe apps serve` with the `apps.toml` of the cluster's directory. `prefix` is a command that runs it."""

    def __init__(self, cluster: Cluster, number: int, *settings: str, tls: bool = False, prefix: Sequence[str] = ()) -> None:
        self.port = BASE_PORT + 50 + 2 * number
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"
        self.private_url = f"http://127.0.0.1:{self.port + 1}"
        self.log = cluster.directory / f"apps-{number}.log"

        settings += (f"listen=127.0.0.1:{self.port}", f"private_listen=127.0.0.1:{self.port + 1}")
        if tls:
            settings += (f"tls.cert={cluster.directory}/live.pem", f"tls.key={cluster.directory}/live.key")

        options = [f"--set={setting}" for setting in settings]
        self.command = [*prefix, *cluster.command("apps", "serve", "--config", cluster.directory / "apps.toml", *options)]
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        try:
            until(self.is_ready, "the app server is ready", LIMIT_S)
        except BaseException:
            self.kill()
            raise

    def is_ready(self) -> bool:
        check(self.process.poll() is None, f"the app server has exited: {self.log.read_text()}")
        return is_served(f"{self.private_url}/readyz")

    def stop(self) -> int:
        self.process.terminate()
        return self.process.wait(LIMIT_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(LIMIT_S)

    def metrics(self) -> dict[str, float]:
        """The keys include the labels."""
        with urllib.request.urlopen(f"{self.private_url}/metrics", timeout=LIMIT_S) as response:
            samples = [line.rpartition(" ") for line in response.read().decode().splitlines() if line.startswith("floe_")]
        return {name: float(value) for name, _, value in samples}

    def used(self, budget: str) -> float:
        return self.metrics()[f'floe_apps_budget_used{{budget="{budget}"}}']

    def requests(self, kind: str) -> float:
        return self.metrics()[f'floe_apps_requests_total{{kind="{kind}"}}']

    def peak_memory_mib(self) -> float:
        return self._memory_mib("VmHWM")

    def program_memory_mib(self) -> float:
        return self._memory_mib("RssFile")

    def _memory_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) / 1024


def javascript_project(server: AppServer) -> Path:
    """Returns a copy of the folder `javascript`, with its packages and the floe.js that the server delivers."""
    project = CACHE / "javascript"
    shutil.copytree(Path(__file__).with_name("javascript"), project, dirs_exist_ok=True)

    for name in ("floe.js", "floe.d.ts"):
        with urllib.request.urlopen(f"{server.url}/v1/{name}", timeout=LIMIT_S) as response:
            (project / name).write_bytes(response.read())
    return project


class AppsTest(unittest.TestCase):
    """The tests of a class share a cluster with `TOPIC`. Its servers expose all topics to `ORIGIN`."""

    NODES: ClassVar[Sequence[int]] = (1,)
    tests_failover = False
    directory: ClassVar[Path]
    cluster: ClassVar[Cluster]
    backend: ClassVar[Backend]

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="floe-apps-")))
        cls.addClassCleanup(keep_logs, cls.directory, cls.__name__)

        cls.cluster = Cluster(floe_binary(), cls.directory, BASE_PORT)
        cls.addClassCleanup(cls.cluster.end)
        cls.cluster.tests_failover = cls.tests_failover
        cls.cluster.settings += ["storage.journal_size=64 MiB", "storage.journal_segment_size=16 MiB"]
        cls.cluster.start(*cls.NODES, seeds=cls.NODES)
        cls.cluster.run("topic", "create", TOPIC, "-p", 3, "--replication-factor", len(cls.NODES), "--set", "key.index.enable=true")

        cls.backend = Backend(cls.directory, "--origin", ORIGIN)
        issue_certificate(cls.directory)

    def setUp(self) -> None:
        self.servers: list[AppServer] = []
        self.key = f"delivery-{uuid.uuid4().hex[:8]}"

    def serve(self, *settings: str, tls: bool = False, prefix: Sequence[str] = ()) -> AppServer:
        """Starts a server, which is killed when the test ends."""
        server = AppServer(self.cluster, len(self.servers), *settings, tls=tls, prefix=prefix)
        self.addCleanup(server.kill)
        self.servers.append(server)
        return server

    def produce(self, key: str, value: str | None) -> None:
        """Writes a record without an app server."""
        run(*self.cluster.command("produce", TOPIC, "--input", "json"), text=json.dumps({"key": key, "value": value}))
