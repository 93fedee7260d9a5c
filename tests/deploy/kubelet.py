"""A model of the scheduler, the kubelet and cluster DNS, which runs the pods of a real control plane.

A container that fails is not restarted, and one with an unknown image never starts. The only volumes are claims."""

import json
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from .container import Container
from .control_plane import CORE, PODS, ControlPlaneTest
from .dns import Dns
from .kubernetes import DOMAIN, Pod, container_spec, create_volume
from .network import Network

POLL_S = 0.25


class Kubelet:
    def __init__(self, test: ControlPlaneTest, images: dict[str, Path]) -> None:
        self.nodes: dict[str, Pod] = {}
        self.faults: list[str] = []
        # While this is clear, deleted pods keep running, as on a slow machine.
        self.may_terminate = threading.Event()
        self.may_terminate.set()

        self._test, self._images = test, images
        self._names: dict[str, str] = {}
        self._network = Network(test.directory)
        self.dns = Dns(lambda name: self._names.get(name))
        for image in images.values():
            self.dns.serve_image(image)

        # These hold the ids of pods.
        self._wanted: set[str] = set()
        self._workers: dict[str, Future[None]] = {}
        self._closed = threading.Event()
        self._pool = ThreadPoolExecutor(32)
        self._watcher = self._pool.submit(self._watch)

    def close(self) -> None:
        self._closed.set()
        # The watcher may still be submitting a pod.
        wait([self._watcher])
        self._pool.shutdown()
        self.dns.close()
        self._network.close()
        for task in (self._watcher, *self._workers.values()):
            task.result()

    def _watch(self) -> None:
        while not self._closed.wait(POLL_S):
            pods = self._test.pods()
            self._publish_names(pods)
            self._wanted = {pod["metadata"]["uid"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}

            for pod in pods:
                if pod["metadata"]["uid"] not in self._workers and self._bind(pod):
                    self._workers[pod["metadata"]["uid"]] = self._pool.submit(self._run, pod)

    def _publish_names(self, pods: list[Any]) -> None:
        """With publishNotReadyAddresses, a Service also has the terminating pods, even if they are older than it."""
        names = {"localhost": "127.0.0.1"}
        for service in self._test.items(f"{CORE}/services"):
            if service["spec"]["clusterIP"] != "None" or not service["spec"].get("publishNotReadyAddresses"):
                continue

            domain = f"{service['metadata']['name']}.{DOMAIN}"
            for pod in pods:
                if "podIP" in pod["status"] and service["spec"]["selector"].items() <= pod["metadata"]["labels"].items():
                    names[domain] = names[f"{pod['metadata']['name']}.{domain}"] = pod["status"]["podIP"]
        self._names = names

    def _bind(self, pod: Any) -> bool:
        if any(self._claim_id(volume) is None for volume in pod["spec"].get("volumes", [])):
            return False

        binding = {"metadata": identity_of(pod), "target": {"name": "machine"}}
        return self._test.request(f"{path_of(pod)}/binding", binding)[0] == 201

    def _claim_id(self, volume: Any) -> str | None:
        status, text = self._test.request(f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
        metadata = json.loads(text)["metadata"]
        return metadata["uid"] if status == 200 and "deletionTimestamp" not in metadata else None

    def _volume(self, pod: Any, name: str) -> Path:
        [volume] = [volume for volume in pod["spec"]["volumes"] if volume["name"] == name]
        return create_volume(self._test.directory / f"claim-{self._claim_id(volume)}", pod["spec"])

    def _run(self, pod: Any) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        if pod["spec"]["containers"][0]["image"] not in self._images:
            self._report_until_deleted(pod, lambda: {"phase": "Pending"})
        else:
            spec = container_spec(name, pod, self._images, partial(self._volume, pod))
            container = Container(spec, self._network, self._test.directory / uid)
            with ExitStack() as cleanup:
                cleanup.callback(container.remove)
                if pod["spec"]["restartPolicy"] == "Always":
                    self._run_node(pod, container)
                else:
                    self._run_job(pod, container)

        self._test.request(path_of(pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}, "DELETE")

    def _run_node(self, pod: Any, container: Container) -> None:
        node = Pod(pod, pod["metadata"]["labels"], container, self.faults)
        self.nodes[node.name] = node
        node.start(self._test.logs)

        def status() -> Any:
            ready = {"type": "Ready", "status": str(node.is_ready and container.is_running())}
            return {"phase": "Running", "podIP": container.address, "conditions": [ready]}

        self._report_until_deleted(pod, status)
        node.ignore_probes()
        if not self._closed.is_set():
            node.terminate()

    def _run_job(self, pod: Any, container: Container) -> None:
        container.start(pod["spec"]["containers"][0]["command"], self._test.logs / f"{pod['metadata']['name']}.log")

        def status() -> Any:
            if container.is_running():
                return {"phase": "Running"}
            return {"phase": "Succeeded" if container.stop(0) == 0 else "Failed"}

        self._report_until_deleted(pod, status)

    def _report_until_deleted(self, pod: Any, status: Callable[[], Any]) -> None:
        reported = None
        while not self._closed.is_set() and (pod["metadata"]["uid"] in self._wanted or not self.may_terminate.is_set()):
            current = status()
            if current != reported:
                self._test.request(f"{path_of(pod)}/status", {"metadata": identity_of(pod), "status": current}, "PATCH")
                reported = current
            time.sleep(POLL_S)


def path_of(pod: Any) -> str:
    return f"{PODS}/{pod['metadata']['name']}"


def identity_of(pod: Any) -> Any:
    """The id keeps a request from affecting a later pod of the same name."""
    return {key: pod["metadata"][key] for key in ("name", "uid")}
