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
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

from launcher.cluster import until

from .chart import NAMESPACE, Values, of_kind, render
from .container import Container, Mount, Spec
from .dns import Dns
from .network import HOST_ADDRESS, Address, Forwarder, Network

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
Secrets = dict[str, dict[str, str]]
ENDPOINT_CHOICES = random.Random(1)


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


def container_spec(name: str, template: Any, images: dict[str, Path], volume: Callable[[str], Path]) -> Spec:
    """Translates a pod or its template. `volume` returns the directory of a volume by its name."""
    pod = template["spec"]
    [container] = pod["containers"]

    mounts = [Mount(volume(mount["name"]), mount["mountPath"], mount.get("readOnly", False)) for mount in container.get("volumeMounts", [])]
    user = f"{pod['securityContext']['runAsUser']}:{pod['securityContext']['runAsGroup']}"
    environment = environment_of(container, template["metadata"]["labels"])
    return Spec(images[container["image"]], pod.get("hostname", name), user, environment, mounts, container["securityContext"]["readOnlyRootFilesystem"])


def create_volume(path: Path, pod: Any) -> Path:
    """Creates a directory with the ownership that fsGroup gives it."""
    path.mkdir(exist_ok=True)
    os.chown(path, 0, pod["securityContext"]["fsGroup"])
    path.chmod(0o2775)
    return path


class Pod:
    """One pod of the StatefulSet or the Deployment. `_probe` is the kubelet's loop."""

    def __init__(self, template: Any, labels: dict[str, str], container: Container, faults: list[str]) -> None:
        self.template, self.labels, self.container = template, labels, container
        [self.spec] = template["spec"]["containers"]
        self.name = container.spec.host_name
        self.is_ready = self.is_terminating = False
        self._faults, self._ended = faults, threading.Event()
        self._kubelet = threading.Thread(target=self._probe)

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
        try:
            self.container.execute(*self.spec["lifecycle"]["preStop"]["exec"]["command"])
        except AssertionError as error:
            self._faults.append(f"{self.name} failed its stop hook: {str(error).partition('exited with')[2]}")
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
        self.directory, self._logs, self.images, self.secrets = directory, logs, images, secrets
        self.network = Network(directory)
        self.dns = Dns(self.network.address_of)
        for image in images.values():
            self.dns.serve_image(image)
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
                    self.start(ordinal)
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
        """Deletes the headless Service, waits until all pods have stopped, and keeps the volume claims."""
        self.network.name(f"{self.stateful_set['spec']['serviceName']}.{DOMAIN}", None)
        for pod in self.pods.values():
            self.network.name(self._name_of(pod), None)

        with ThreadPoolExecutor() as pool:
            list(pool.map(self._delete, list(self.pods)))
        self.stateful_set = None

    def define(self, values: Values) -> list[Any]:
        """Stores the objects and creates the Services, but leaves the pods as they are. Returns the objects."""
        objects = render(values, is_upgrade=self.stateful_set is not None)
        [self.stateful_set] = of_kind(objects, "StatefulSet")
        self._services = {service["metadata"]["name"]: service["spec"] for service in of_kind(objects, "Service")}
        # Only the existence of this name matters.
        headless = self.stateful_set["spec"]["serviceName"]
        self.network.name(f"{headless}.{DOMAIN}", HOST_ADDRESS if headless in self._services else None)
        ports = {(name, port["name"]): port for name, service in self._services.items() if service.get("clusterIP") != "None" for port in service["ports"]}
        for key in self._forwarders.keys() - ports.keys():
            self._forwarders.pop(key).close()
        for key in ports.keys() - self._forwarders.keys():
            self._forwarders[key] = self._expose(key[0], ports[key])
        return objects

    def create_pod(self, ordinal: int) -> Pod:
        template = self.stateful_set["spec"]["template"]
        name = f"{self.stateful_set['metadata']['name']}-{ordinal}"
        labels = {**template["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": name}
        if self.has_zone_labels:
            labels["topology.kubernetes.io/zone"] = f"zone-{ordinal % 3}"

        spec = container_spec(name, {**template, "metadata": {"labels": labels}}, self.images, partial(self.volume, name, template["spec"]))
        return Pod(template, labels, Container(spec, self.network, self.directory / name), self.faults)

    def start(self, ordinal: int) -> None:
        pod = self.pods[ordinal] = self.create_pod(ordinal)
        pod.start(self._logs)
        # As in Kubernetes, the name appears only after the process has started.
        time.sleep(self.dns_delay_s)
        if pod in self._endpoints(self.stateful_set["spec"]["serviceName"]):
            self.network.name(self._name_of(pod), pod.container.address)

    def create_deployed_pod(self, objects: list[Any]) -> Pod:
        """Creates one pod of the Deployment, which the caller starts and removes."""
        [deployment] = of_kind(objects, "Deployment")
        template = deployment["spec"]["template"]
        volume = partial(self.volume, deployment["metadata"]["name"], template["spec"])

        config_maps = {one["metadata"]["name"]: one["data"] for one in of_kind(objects, "ConfigMap")}
        for one in template["spec"]["volumes"]:
            if "configMap" in one:
                for file, text in config_maps[one["configMap"]["name"]].items():
                    (volume(one["name"]) / file).write_text(text)

        for variable in template["spec"]["containers"][0]["env"]:
            if reference := variable.get("valueFrom", {}).get("secretKeyRef"):
                variable["value"] = self.secrets[reference["name"]][reference["key"]]

        spec = container_spec(deployment["metadata"]["name"], template, self.images, volume)
        return Pod(template, template["metadata"]["labels"], Container(spec, self.network, self.directory / spec.host_name), self.faults)

    def replace(self, ordinal: int, deletes_claim: bool = False) -> tuple[float, float]:
        """Deletes a pod, and creates it again at a new address. Returns the interval in which its node was down."""
        name = self.pods[ordinal].name
        signalled_at = self._delete(ordinal)
        if deletes_claim:
            self.delete_claim(f"data-{name}")
        self.start(ordinal)
        return signalled_at, time.monotonic()

    def await_ready(self) -> None:
        def is_ready() -> bool:
            assert not self.faults, f"{self.faults}; see {self._logs}"
            return all(pod.is_ready for pod in self.pods.values())

        until(is_ready, "all pods are ready")

    def volume(self, pod: str, spec: Any, name: str) -> Path:
        """Returns the directory of a claim or a Secret."""
        claims = [claim["metadata"]["name"] for claim in self.stateful_set["spec"]["volumeClaimTemplates"]]
        volumes: dict[str, Any] = {claim: {} for claim in claims} | {volume["name"]: volume for volume in spec.get("volumes", [])}
        path = create_volume(self.directory / volumes[name].get("persistentVolumeClaim", {}).get("claimName", f"{name}-{pod}"), spec)
        if "secret" not in volumes[name]:
            # A new ext4 volume is not empty.
            (path / "lost+found").mkdir(mode=0o700, exist_ok=True)
        else:
            secret = volumes[name]["secret"]
            files = self.secrets[secret["secretName"]]
            if "items" in secret:
                files = {item["path"]: files[item["key"]] for item in secret["items"]}
            for key, text in files.items():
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
        self.dns.close()
        self.network.close()

    def _create_job(self, job: Any) -> Container:
        name, pod = job["metadata"]["name"], job["spec"]["template"]["spec"]
        of_nodes = [volume for volume in self.stateful_set["spec"]["template"]["spec"].get("volumes", []) if volume["name"] == "tls"]
        assert [volume for volume in pod.get("volumes", []) if volume["name"] == "tls"] == of_nodes, "the Job shares the nodes' certificate"
        spec = container_spec(name, job["spec"]["template"], self.images, partial(self.volume, name, pod))
        return Container(spec, self.network, self.directory / name)

    def _run_job(self, container: Container, job: Any) -> None:
        try:
            container.execute(*job["spec"]["template"]["spec"]["containers"][0]["command"])
        finally:
            container.remove()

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
        return ENDPOINT_CHOICES.choice(pods).port(port) if pods else None

    def _expose(self, name: str, port: Any) -> ExitStack:
        if name not in self._addresses:
            self._addresses[name] = self.network.virtual_address()
            self.network.name(f"{name}.{DOMAIN}", self._addresses[name])
        forwarders = ExitStack()
        for front in [(self._addresses[name], port["port"])] + ([(HOST_ADDRESS, port["nodePort"])] if "nodePort" in port else []):
            forwarders.callback(Forwarder(front, partial(self._target, name, port["targetPort"])).close)
        return forwarders
