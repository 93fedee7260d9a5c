"""The parts of Kubernetes that run the rendered chart: the StatefulSet controller, Jobs, the kubelet, Services and their names.

Everything about a pod comes from the rendered objects. Where Kubernetes would kill or restart a container, this model records
a fault instead."""

import http.client
import os
import random
import re
import shutil
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

from drills.cluster import until

from .chart import NAMESPACE, Values, of_kind, render
from .container import Container, Mount, Spec
from .network import HOST_ADDRESS, Address, Forwarder, Network

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
Secrets = dict[str, dict[str, str]]


def environment_of(container: Any, labels: dict[str, str]) -> dict[str, str]:
    environment: dict[str, str] = {}
    for variable in container.get("env", []):
        if "value" in variable:
            value = re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], variable["value"])
        else:
            fields = {f"metadata.labels['{key}']": text for key, text in labels.items()} | {"status.hostIP": HOST_ADDRESS}
            # A label that the pod lacks gives an empty value.
            value = fields.get(variable["valueFrom"]["fieldRef"]["fieldPath"], "")
        environment[variable["name"]] = value
    return environment


class Pod:
    """One pod of the StatefulSet. `probe` is the kubelet's loop."""

    def __init__(self, cluster: "Kubernetes", ordinal: int) -> None:
        self.template = cluster.stateful_set["spec"]["template"]
        [self.spec] = self.template["spec"]["containers"]
        self.name = f"{cluster.stateful_set['metadata']['name']}-{ordinal}"
        self.labels = {**self.template["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": self.name}
        if cluster.has_zone_labels:
            self.labels["topology.kubernetes.io/zone"] = f"zone-{ordinal % 3}"
        self.is_ready = self.is_terminating = False
        self._faults, self._ended = cluster.faults, threading.Event()
        self._kubelet = threading.Thread(target=self._probe)
        security = self.template["spec"]["securityContext"]
        mounts = [Mount(cluster.volume(self.name, self.template["spec"], mount["name"]), mount["mountPath"], mount.get("readOnly", False)) for mount in self.spec["volumeMounts"]]
        image, user = cluster.images[self.spec["image"]], f"{security['runAsUser']}:{security['runAsGroup']}"
        is_read_only = self.spec["securityContext"]["readOnlyRootFilesystem"]
        spec = Spec(image, self.name, user, environment_of(self.spec, self.labels), mounts, is_read_only)
        self.container = Container(spec, cluster.network, cluster.directory / self.name)

    def start(self, logs: Path) -> None:
        self.container.start(self.spec["command"], logs / f"{self.name}.log")
        self._kubelet.start()

    def port(self, name: str) -> Address:
        [number] = [port["containerPort"] for port in self.spec["ports"] if port["name"] == name]
        return self.container.address, number

    def terminate(self) -> float:
        """Runs the stop hook, and stops the container. Returns the time of SIGTERM."""
        deadline = time.monotonic() + self.template["spec"]["terminationGracePeriodSeconds"]
        self.is_terminating = True
        self.ignore_probes()
        if not self.container.is_running():
            return time.monotonic()
        self.container.execute(*self.spec["lifecycle"]["preStop"]["exec"]["command"])
        signalled_at = time.monotonic()
        if code := self.container.stop(deadline - signalled_at):
            self._faults.append(f"{self.name} stopped with exit code {code}")
        return signalled_at

    def ignore_probes(self) -> None:
        self._ended.set()
        if self._kubelet.is_alive():
            self._kubelet.join()

    def _probe(self) -> None:
        due_at = {"startupProbe": 0.0}
        failures = dict.fromkeys(["startupProbe", "livenessProbe", "readinessProbe"], 0)
        while not self._ended.wait(0.1):
            if not self.container.is_running():
                self._faults.append(f"{self.name} has exited")
                return
            for kind in [kind for kind, at in due_at.items() if at <= time.monotonic()]:
                probe = self.spec[kind]
                due_at[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self._passes(probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "readinessProbe":
                    self.is_ready = failures[kind] == 0 or (self.is_ready and not has_failed)
                elif has_failed:
                    self._faults.append(f"{self.name} failed its {kind}")
                elif kind == "startupProbe" and failures[kind] == 0:
                    due_at = {"livenessProbe": 0.0, "readinessProbe": 0.0}

    def _passes(self, probe: Any) -> bool:
        request, timeout_s = probe["httpGet"], probe["timeoutSeconds"]
        host, port = self.port(request["port"])
        connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
        if request["scheme"] == "HTTPS":
            # The kubelet does not verify certificates.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(host, port, timeout=timeout_s, context=context)
        try:
            with closing(connection):
                connection.request("GET", request["path"])
                return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False


class Kubernetes:
    """One release of the chart. `images` maps image names to root directories."""

    def __init__(self, directory: Path, logs: Path, images: dict[str, Path], secrets: Secrets) -> None:
        self.directory, self._logs, self.images, self._secrets = directory, logs, images, secrets
        self.network = Network(directory)
        self.pods: dict[int, Pod] = {}
        self.faults: list[str] = []
        self.has_zone_labels = True
        self.dns_delay_s = 0
        self.stateful_set: Any = None
        self._services: dict[str, Any] = {}
        self._addresses: dict[str, str] = {}
        # The keys are the names of a Service and of its port.
        self._forwarders: dict[tuple[str, str], ExitStack] = {}

    def apply(self, values: Values) -> None:
        """Does what `helm upgrade --install --wait` does."""
        jobs = of_kind(self.define(values), "Job")
        spec = self.stateful_set["spec"]
        with ThreadPoolExecutor() as pool:
            # A Job can start before the pods do.
            running = [pool.submit(self._run_job, self._create_job(job), job) for job in jobs]
            for ordinal in range(spec["replicas"]):
                if ordinal not in self.pods:
                    self._start(ordinal)
                    if spec.get("podManagementPolicy") != "Parallel":
                        self.await_ready()
            for job in running:
                job.result()
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._delete, [ordinal for ordinal in self.pods if ordinal >= spec["replicas"]]))
        self.await_ready()
        for ordinal in sorted(self.pods, reverse=True):
            if self.pods[ordinal].template != spec["template"]:
                self.replace(ordinal)
                self.await_ready()

    def uninstall(self) -> None:
        """Removes the pods without waiting for their stop hooks, and keeps the volume claims."""
        for pod in self.pods.values():
            pod.ignore_probes()
        for pod in self.pods.values():
            self.network.name(self._name_of(pod), None)
            pod.container.remove()
        self.pods.clear()
        self.stateful_set = None

    def define(self, values: Values) -> list[Any]:
        """Stores the objects and creates the Services, but leaves the pods as they are. Returns the objects."""
        objects = render(values, is_upgrade=self.stateful_set is not None)
        [self.stateful_set] = of_kind(objects, "StatefulSet")
        self._services = {service["metadata"]["name"]: service["spec"] for service in of_kind(objects, "Service")}
        ports = {(name, port["name"]): port for name, service in self._services.items() if service.get("clusterIP") != "None" for port in service["ports"]}
        for key in self._forwarders.keys() - ports.keys():
            self._forwarders.pop(key).close()
        for key in ports.keys() - self._forwarders.keys():
            self._forwarders[key] = self._expose(key[0], ports[key])
        return objects

    def replace(self, ordinal: int, deletes_claim: bool = False) -> tuple[float, float]:
        """Deletes a pod, and creates it again at a new address. Returns the interval in which its node was down."""
        name = self.pods[ordinal].name
        signalled_at = self._delete(ordinal)
        if deletes_claim:
            self.delete_claim(f"data-{name}")
        self._start(ordinal)
        return signalled_at, time.monotonic()

    def await_ready(self) -> None:
        def is_ready() -> bool:
            assert not self.faults, f"{self.faults}; see {self._logs}"
            return all(pod.is_ready for pod in self.pods.values())

        until(is_ready, "all pods are ready")

    def volume(self, pod: str, spec: Any, name: str) -> Path:
        """Returns the directory of a claim or a Secret, with the ownership that fsGroup gives it."""
        claims = [claim["metadata"]["name"] for claim in self.stateful_set["spec"]["volumeClaimTemplates"]]
        volumes: dict[str, Any] = {claim: {} for claim in claims} | {volume["name"]: volume for volume in spec.get("volumes", [])}
        group = spec["securityContext"]["fsGroup"]
        path: Path = self.directory / volumes[name].get("persistentVolumeClaim", {}).get("claimName", f"{name}-{pod}")
        path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        if "secret" not in volumes[name]:
            # A new ext4 volume is not empty.
            (path / "lost+found").mkdir(mode=0o700, exist_ok=True)
        else:
            secret = volumes[name]["secret"]
            for key, text in self._secrets[secret["secretName"]].items():
                (path / key).write_text(text)
                (path / key).chmod(secret.get("defaultMode", 0o644))
        return path

    def delete_claim(self, name: str) -> None:
        shutil.rmtree(self.directory / name)

    def close(self) -> None:
        for pod in self.pods.values():
            pod.ignore_probes()
        for pod in self.pods.values():
            pod.container.remove()
        for forwarders in self._forwarders.values():
            forwarders.close()
        self.network.close()

    def _create_job(self, job: Any) -> Container:
        name, pod = job["metadata"]["name"], job["spec"]["template"]["spec"]
        [container] = pod["containers"]
        of_nodes = [volume for volume in self.stateful_set["spec"]["template"]["spec"].get("volumes", []) if volume["name"] == "tls"]
        assert [volume for volume in pod.get("volumes", []) if volume["name"] == "tls"] == of_nodes, "the Job shares the nodes' certificate"
        mounts = [Mount(self.volume(name, pod, mount["name"]), mount["mountPath"], mount.get("readOnly", False)) for mount in container.get("volumeMounts", [])]
        user = f"{pod['securityContext']['runAsUser']}:{pod['securityContext']['runAsGroup']}"
        environment = environment_of(container, job["spec"]["template"]["metadata"]["labels"])
        spec = Spec(self.images[container["image"]], pod.get("hostname", name), user, environment, mounts, container["securityContext"]["readOnlyRootFilesystem"])
        return Container(spec, self.network, self.directory / name)

    def _run_job(self, container: Container, job: Any) -> None:
        try:
            container.execute(*job["spec"]["template"]["spec"]["containers"][0]["command"])
        finally:
            container.remove()

    def _start(self, ordinal: int) -> None:
        pod = self.pods[ordinal] = Pod(self, ordinal)
        pod.start(self._logs)
        # As in Kubernetes, the name appears only after the process has started.
        time.sleep(self.dns_delay_s)
        if pod in self._endpoints(self.stateful_set["spec"]["serviceName"]):
            self.network.name(self._name_of(pod), pod.container.address)

    def _delete(self, ordinal: int) -> float:
        pod = self.pods[ordinal]
        signalled_at = pod.terminate()
        self.network.name(self._name_of(pod), None)
        del self.pods[ordinal]
        pod.container.remove()
        return signalled_at

    def _name_of(self, pod: Pod) -> str:
        return f"{pod.name}.{self.stateful_set['spec']['serviceName']}.{DOMAIN}"

    def _endpoints(self, name: str) -> list[Pod]:
        service = self._services[name]
        selected = [pod for pod in list(self.pods.values()) if service["selector"].items() <= pod.labels.items()]
        return [pod for pod in selected if service.get("publishNotReadyAddresses") or (pod.is_ready and not pod.is_terminating)]

    def _target(self, service: str, port: str) -> Address | None:
        # A pod without a port of that name is no endpoint for it.
        pods = [pod for pod in self._endpoints(service) if any(one["name"] == port for one in pod.spec["ports"])]
        return random.choice(pods).port(port) if pods else None

    def _expose(self, name: str, port: Any) -> ExitStack:
        if name not in self._addresses:
            self._addresses[name] = self.network.virtual_address()
            self.network.name(f"{name}.{DOMAIN}", self._addresses[name])
        forwarders = ExitStack()
        for front in [(self._addresses[name], port["port"])] + ([(HOST_ADDRESS, port["nodePort"])] if "nodePort" in port else []):
            forwarders.callback(Forwarder(front, partial(self._target, name, port["targetPort"])).close)
        return forwarders
