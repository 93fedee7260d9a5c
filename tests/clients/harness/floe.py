"""The Floe cluster under test: three real processes of scripts/cluster."""

import os
import shutil
import subprocess

from launcher import ScriptCluster, default_settings


class FloeCluster:
    name = "floe"
    # Of members of consumer groups; their clients have no say in it.
    TIMING = {"groups.consumer_heartbeat_interval": "1s", "groups.consumer_session_timeout": "6s"}

    def __init__(self, directory, base_port, binary, has_tls=False, is_closed=False, has_bucket=False, tests_failover=False):
        self.directory, self.base_port = directory, base_port
        self.binary = binary
        self.program = directory + "-floe"
        self.nodes = ScriptCluster(self.program, directory, base_port)
        self.bootstrap, self.native = self.nodes.addresses("kafka"), self.nodes.addresses("client")
        # Where the certificates of the nodes are, and the authority that clients are to trust.
        self.certificates = directory + "-certs" if has_tls else None
        self.ca = os.path.join(self.certificates, "ca.pem") if has_tls else None
        self.is_closed = is_closed
        self.tests_failover = tests_failover
        self.bucket = directory + "-bucket" if has_bucket else None
        # Further settings of all nodes; they take effect at `up`.
        self.settings = {}

    def up(self):
        own = self.TIMING | self._tls() | self._remote() | self.settings
        pairs = default_settings(self.binary, self.tests_failover) + [f"{key}={value}" for key, value in own.items()]

        # The script keeps the settings of the caller's shell away from the nodes.
        settings = " ".join(f"--set {pair}" for pair in pairs)
        with open(self.program, "w") as program:
            racks = "".join(f"*/node-{node}/*) rack={self.rack(node)};; " for node in (1, 2, 3))
            program.write(f'#!/bin/sh\ncase "$*" in {racks}esac\nexec "{self.binary}" "$@" {settings} ${{rack:+--set node.rack=$rack}}\n')
        os.chmod(self.program, 0o755)
        self.nodes.up()

    def _tls(self):
        """Makes certificates. The tests' own clients go on without TLS, so that it is optional."""
        if not self.certificates:
            return {}
        where = ["--dir", self.certificates]
        subprocess.run([self.binary, "cert", "ca", *where], check=True, capture_output=True, timeout=60)
        nodes = ["--id", "1,2,3", "--cluster", f"local-{self.base_port}"]
        subprocess.run([self.binary, "cert", "node", *nodes, *where], check=True, capture_output=True, timeout=60)
        subprocess.run([self.binary, "cert", "revoke", *where], check=True, capture_output=True, timeout=60)
        pair = os.path.join(self.certificates, "node-1-2-3")
        settings = {"tls.cert": pair + ".pem", "tls.key": pair + ".key", "tls.ca": self.ca, "tls.peer": "required"}
        settings["tls.crl"] = os.path.join(self.certificates, "ca.crl")
        # A closed cluster takes only TLS otherwise, and the tests' own client speaks none.
        return settings | ({"tls.kafka": "optional"} if self.is_closed else {})

    def _remote(self) -> dict[str, str]:
        """Creates the folder that serves as the bucket."""
        if not self.bucket:
            return {}
        os.makedirs(self.bucket, exist_ok=True)
        return {"remote.url": self.bucket, "remote.upload_interval": "1s"}

    def kill(self, node):
        self.nodes.run("kill", node)

    def stop(self, node: int) -> None:
        self.nodes.run("stop", node)

    def pause(self, node: int) -> None:
        self.nodes.run("pause", node)

    def resume(self, node: int) -> None:
        self.nodes.run("resume", node)

    @staticmethod
    def rack(node: int) -> str:
        return f"zone-{node}"

    def start(self, node):
        self.nodes.run("start", node)

    def create_topic(self, _wire, topic, partitions, configs):
        self._topic(configs, "create", topic, "--partitions", str(partitions))

    def alter_topic(self, topic: str, configs: dict[str, str]) -> None:
        self._topic(configs, "alter", topic)

    def _topic(self, configs: dict[str, str], *arguments: str) -> None:
        settings = [word for name, value in configs.items() for word in ("--set", f"{name}={value}")]
        self.floe("topic", *arguments, *settings)

    def floe(self, *arguments: str) -> str:
        """Runs a command against the cluster, and returns its output."""
        return self.floe_with_remarks(*arguments)[0]

    def floe_with_remarks(self, *arguments: str) -> tuple[str, str]:
        """Runs a command against the cluster, and returns its standard output and standard error."""
        command = [self.binary, *arguments, "--server", self.native]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")
        return done.stdout, done.stderr

    def keep_logs(self, folder):
        """Copies what the nodes have logged, for whoever looks into a failure."""
        for node in (1, 2, 3):
            log = os.path.join(self.directory, f"node-{node}", "log")
            if os.path.exists(log):
                shutil.copy(log, os.path.join(folder, f"floe-{node}.log"))

    def produce(self, _run, topic, lines):
        """Writes lines of key, tab and value with the native client."""
        command = [self.binary, "produce", topic, "--key-separator", "\\t", "--server", self.native]
        subprocess.run(command, input=b"\n".join(lines) + b"\n", check=True, stdout=subprocess.DEVNULL, timeout=60)

    def down(self):
        self.nodes.clean()
        if os.path.exists(self.program):
            os.remove(self.program)
        for folder in filter(None, (self.certificates, self.bucket)):
            shutil.rmtree(folder, ignore_errors=True)
