"""A real Kubernetes control plane validates the chart, and creates and schedules its pods. No kubelet runs, so no pod starts."""

import json
from typing import Any

from launcher.cluster import until

from .chart import APP_SERVERS, BUCKETS, EXPORTERS, NAMESPACE, VARIANTS, of_kind, render
from .control_plane import PODS, ControlPlaneTest

DRY_RUN = "?dryRun=All&fieldValidation=Strict"
ZONE = "topology.kubernetes.io/zone"
NODES = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/floe"


class ApiServer(ControlPlaneTest):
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

    def zones(self) -> list[str]:
        """Returns the zone labels of the pods that are scheduled."""
        return sorted(pod["metadata"]["labels"][ZONE] for pod in self.pods() if "nodeName" in pod["spec"])

    def evict(self, pod: str) -> int:
        return self.request(f"{PODS}/{pod}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})[0]

    def test_pods_are_spread_over_zones_and_hosts_and_evicted_one_at_a_time(self) -> None:
        self.start_component("kube-controller-manager", "--controllers=statefulset,disruption,persistentvolume-binder")
        self.start_component("kube-scheduler")
        for number, zone in enumerate("aaabc"):
            self.add_machine(f"machine-{number}", zone)
        values = {**VARIANTS["node-port"], "initJob": False}
        self.install(values)
        # No pod is ready, so they are created in parallel.
        until(lambda: len(self.zones()) == 3, "three pods are scheduled")
        self.assertEqual(self.zones(), ["a", "b", "c"])
        self.install({**values, "replicas": 5})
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
            stateful_set = self.request(NODES)[1]
            jobs = json.loads(self.request(f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs")[1])["items"]
            return "FLOE_CLUSTER__BOOTSTRAP" in stateful_set, any("deletionTimestamp" not in job["metadata"] for job in jobs)

        self.install({})
        self.assertEqual(state(), (True, True))
        # One ready pod shows that the installation has not failed, even if the Job has not succeeded.
        nodes = {**json.loads(self.request(NODES)[1]), "status": {"replicas": 3, "readyReplicas": 1}}
        self.assertEqual(self.request(f"{NODES}/status", nodes, "PUT")[0], 200)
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
        for name, values in (VARIANTS | BUCKETS | APP_SERVERS | EXPORTERS).items():
            objects = render(values)
            [stateful_set] = of_kind(objects, "StatefulSet")
            spec = stateful_set["spec"]["template"]["spec"]
            claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data-floe-0"}}
            pod: Any = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "floe-0"}, "spec": {**spec, "volumes": [*spec.get("volumes", []), claim]}}
            # PodMonitor is a custom resource of the Prometheus Operator.
            [job] = of_kind(objects, "Job")
            init = {**pod, "metadata": {"name": "floe-init"}, "spec": job["spec"]["template"]["spec"]}
            servers = [{**pod, "spec": deployment["spec"]["template"]["spec"]} for deployment in of_kind(objects, "Deployment")]
            for one in [pod, init, *servers, *(one for one in objects if one["kind"] != "PodMonitor")]:
                with self.subTest(variant=name, kind=one["kind"]):
                    status, answer = self.create(one)
                    self.assertEqual(status, 201, answer)
        # The standard is really enforced.
        del pod["spec"]["securityContext"]
        self.assertEqual(self.create(pod)[0], 403)
