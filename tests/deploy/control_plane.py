"""A test case with a real Kubernetes API server, against which Helm runs."""

import json
import secrets
import ssl
import urllib.error
import urllib.request
from typing import Any

from launcher.cluster import until

from .chart import CHART, IMAGE, NAMESPACE, Values
from .tools import DeployTest, run

ETCD, SERVER = "http://127.0.0.1:2379", "https://127.0.0.1:6443"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
PODS = f"{CORE}/pods"


class ControlPlaneTest(DeployTest):
    def setUp(self) -> None:
        super().setUp()
        self.token = secrets.token_hex()
        tokens, key, certificate = (self.directory / name for name in ("tokens.csv", "server.key", "server.pem"))
        tokens.write_text(f"{self.token},test,test,system:masters\n")
        subject = ["-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate, *subject)
        self.context = ssl.create_default_context(cafile=certificate)
        self.spawn("etcd", "etcd", f"--data-dir={self.directory / 'etcd'}", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}")
        server = self.spawn(
            "kube-apiserver",
            "kube-apiserver",
            f"--etcd-servers={ETCD}",
            "--bind-address=127.0.0.1",
            # The server refuses to advertise a loopback address. Nothing connects to this one.
            "--advertise-address=192.0.2.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/24",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--disable-admission-plugins=ServiceAccount,Priority,TaintNodesByCondition",
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        self.kubeconfig = self.directory / "kubeconfig"
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))

        def is_ready() -> bool:
            self.assertIsNone(server.poll(), f"see {self.logs}")
            try:
                return self.request("/readyz")[0] == 200
            except OSError:
                return False

        until(is_ready, "the API server is ready", pause_s=0.5)

    def request(self, path: str, body: Any = None, method: str | None = None) -> tuple[int, str]:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self.context) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def start_component(self, program: str, *options: str) -> None:
        self.spawn(program, program, f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0", *options)

    def helm(self, *arguments: object, text: str = "") -> str:
        return run("helm", "--kubeconfig", self.kubeconfig, "--namespace", NAMESPACE, *arguments, text=text)

    def install(self, values: Values, *options: str) -> str:
        return self.helm("upgrade", "--install", "floe", CHART, "--create-namespace", "--values", "-", *options, text=json.dumps(IMAGE | values))

    def items(self, path: str) -> list[Any]:
        return list(json.loads(self.request(path)[1])["items"])

    def pods(self) -> list[Any]:
        return self.items(PODS)
