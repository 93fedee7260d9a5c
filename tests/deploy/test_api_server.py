"""A real Kubernetes control plane validates the chart, and creates and schedules its pods. No kubelet runs, so no pod starts."""

import json
import secrets
import ssl
import urllib.error
import urllib.request
from typing import Any

from drills.cluster import until

from .chart import BUCKETS, CHART, IMAGE, NAMESPACE, VARIANTS, Values, of_kind, render
from .tools import DeployTest, run

ETCD, SERVER = "http://127.0.0.1:2379", "https://127.0.0.1:6443"
DRY_RUN = "?dryRun=All&fieldValidation=Strict"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
ZONE = "topology.kubernetes.io/zone"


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
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self.context) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def create(self, one: Any) -> tuple[int, str]:
        group = "/api/v1" if one["apiVersion"] == "v1" else f"/apis/{one['apiVersion']}"
        return self.request(f"{group}/namespaces/{NAMESPACE}/{one['kind'].lower()}s{DRY_RUN}", one)

    def add_machine(self, name: str, zone: str) -> None:
        """Registers a Kubernetes node, and a volume that any node can mount."""
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: zone}}
        node = {"metadata": metadata, "status": {"capacity": {"cpu": "8", "memory": "16Gi", "pods": "10"}}}
        volume = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
        for path, one in (("nodes", node), ("persistentvolumes", {"metadata": {"name": name}, "spec": volume})):
            status, answer = self.request(f"/api/v1/{path}", one)
            self.assertEqual(status, 201, answer)

    def install(self, values: Values) -> None:
        options = ["--kubeconfig", self.kubeconfig, "--namespace", NAMESPACE, "--create-namespace", "--values", "-"]
        run("helm", "upgrade", "--install", "floe", CHART, *options, text=json.dumps(IMAGE | values))

    def pods(self) -> list[Any]:
        return list(json.loads(self.request(PODS)[1])["items"])

    def zones(self) -> list[str]:
        """Returns the zone labels of the pods that are scheduled."""
        return sorted(pod["metadata"]["labels"][ZONE] for pod in self.pods() if "nodeName" in pod["spec"])

    def evict(self, pod: str) -> int:
        return self.request(f"{PODS}/{pod}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})[0]

    def test_pods_are_spread_over_zones_and_hosts_and_evicted_one_at_a_time(self) -> None:
        options = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.spawn("controllers", "kube-controller-manager", *options, "--controllers=statefulset,disruption,persistentvolume-binder")
        self.spawn("scheduler", "kube-scheduler", *options)
        for number, zone in enumerate("aaabc"):
            self.add_machine(f"machine-{number}", zone)
        self.install(VARIANTS["node-port"])
        # No pod is ready, so they are created in parallel.
        until(lambda: len(self.zones()) == 3, "three pods are scheduled")
        self.assertEqual(self.zones(), ["a", "b", "c"])
        self.install({**VARIANTS["node-port"], "replicas": 5})
        until(lambda: len(self.zones()) == 5, "five pods are scheduled")
        self.assertEqual(len({pod["spec"]["nodeName"] for pod in self.pods()}), 5)
        self.assertEqual(len({pod["metadata"]["labels"]["controller-revision-hash"] for pod in self.pods()}), 1)
        for pod in self.pods():
            pod["status"] = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
            del pod["metadata"]["resourceVersion"]
            self.assertEqual(self.request(f"{PODS}/{pod['metadata']['name']}/status", pod, "PUT")[0], 200)
        until(lambda: self.evict("floe-0") == 201, "the first pod is evicted", pause_s=0.5)
        self.assertEqual(self.evict("floe-1"), 429)

    def test_an_upgrade_keeps_the_bootstrap_mode_and_removes_the_job(self) -> None:
        def state() -> tuple[bool, bool]:
            stateful_set = self.request(f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/floe")[1]
            jobs = json.loads(self.request(f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs")[1])["items"]
            return "FLOE_CLUSTER__BOOTSTRAP" in stateful_set, any("deletionTimestamp" not in job["metadata"] for job in jobs)

        self.install({})
        self.assertEqual(state(), (True, True))
        self.install({})
        self.assertEqual(state(), (True, False))
        # A release of an older chart lacks the variable too.
        self.install({"settings": {"cluster.bootstrap": "auto"}})
        self.install({})
        self.assertEqual(state(), (False, False))
        self.install({"settings": {"cluster.bootstrap": "manual"}})
        self.assertEqual(state(), (True, False))

    def test_the_objects_are_valid_and_the_pods_meet_the_restricted_standard(self) -> None:
        metadata = {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        self.assertEqual(self.request("/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})[0], 201)
        for name, values in (VARIANTS | BUCKETS).items():
            objects = render(values)
            [stateful_set] = of_kind(objects, "StatefulSet")
            spec = stateful_set["spec"]["template"]["spec"]
            claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data-floe-0"}}
            pod: Any = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "floe-0"}, "spec": {**spec, "volumes": [*spec.get("volumes", []), claim]}}
            # PodMonitor is a custom resource of the Prometheus Operator.
            [job] = of_kind(objects, "Job")
            init = {**pod, "metadata": {"name": "floe-init"}, "spec": job["spec"]["template"]["spec"]}
            for one in [pod, init, *(one for one in objects if one["kind"] != "PodMonitor")]:
                with self.subTest(variant=name, kind=one["kind"]):
                    status, answer = self.create(one)
                    self.assertEqual(status, 201, answer)
        # The standard is really enforced.
        del pod["spec"]["securityContext"]
        self.assertEqual(self.create(pod)[0], 403)
