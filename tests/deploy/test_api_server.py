"""A real Kubernetes API server validates the rendered chart. No kubelet runs, so no pod starts."""

import json
import secrets
import ssl
import urllib.error
import urllib.request
from typing import Any

from drills.cluster import until

from .chart import NAMESPACE, VARIANTS, of_kind, render
from .tools import DeployTest, run

ETCD, SERVER = "http://127.0.0.1:2379", "https://127.0.0.1:6443"
DRY_RUN = "?dryRun=All&fieldValidation=Strict"


class ApiServer(DeployTest):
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
            "--disable-admission-plugins=ServiceAccount,Priority",
        )

        def is_ready() -> bool:
            self.assertIsNone(server.poll(), f"see {self.logs}")
            try:
                return self.request("/readyz")[0] == 200
            except OSError:
                return False

        until(is_ready, "the API server is ready", pause_s=0.5)

    def request(self, path: str, body: Any = None) -> tuple[int, str]:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self.context) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def create(self, one: Any) -> tuple[int, str]:
        group = "/api/v1" if one["apiVersion"] == "v1" else f"/apis/{one['apiVersion']}"
        return self.request(f"{group}/namespaces/{NAMESPACE}/{one['kind'].lower()}s{DRY_RUN}", one)

    def test_the_objects_are_valid_and_the_pods_meet_the_restricted_standard(self) -> None:
        metadata = {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        self.assertEqual(self.request("/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})[0], 201)
        for name, values in VARIANTS.items():
            objects = render(values)
            [stateful_set] = of_kind(objects, "StatefulSet")
            spec = stateful_set["spec"]["template"]["spec"]
            claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data-floe-0"}}
            pod: Any = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "floe-0"}, "spec": {**spec, "volumes": [*spec.get("volumes", []), claim]}}
            # PodMonitor is a custom resource of the Prometheus Operator.
            for one in [pod, *(one for one in objects if one["kind"] != "PodMonitor")]:
                with self.subTest(variant=name, kind=one["kind"]):
                    status, answer = self.create(one)
                    self.assertEqual(status, 201, answer)
        # The standard is really enforced.
        del pod["spec"]["securityContext"]
        self.assertEqual(self.create(pod)[0], 403)
