"""A container network: a bridge, a network namespace per container, names, and forwarded ports.

The test itself is outside this network, as a client on the host is. It cannot resolve the containers' names."""

import contextlib
import itertools
import socket
import threading
from collections.abc import Callable
from pathlib import Path

from .tools import run

HOST_ADDRESS = "10.77.0.1"
BRIDGE = "containers"
HOSTS_BYTES = 4096
Address = tuple[str, int]


class Namespace:
    """A network namespace with one address on the bridge."""

    def __init__(self, number: int) -> None:
        self.name, self.address = f"box{number}", f"10.77.0.{number}"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", self.name, "master", BRIDGE, "up")
        run("ip", "-n", self.name, "-batch", "-", text=f"address add {self.address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n")
        self.enter = ["nsenter", f"--net=/run/netns/{self.name}"]


class Network:
    def __init__(self, directory: Path) -> None:
        # Every container mounts this file as /etc/hosts, in place of DNS.
        self.hosts = directory / "hosts"
        self.hosts.touch()
        self.hosts.chmod(0o644)
        self._names = {"localhost": "127.0.0.1"}
        self._lock = threading.Lock()
        self._numbers = itertools.count(2)
        self._namespaces: list[Namespace] = []
        self._write_hosts()
        run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{HOST_ADDRESS}/24", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")

    def attach(self) -> Namespace:
        """Creates a namespace with an address that was never used before."""
        with self._lock:
            self._namespaces.append(Namespace(next(self._numbers)))
            return self._namespaces[-1]

    def detach(self, namespace: Namespace) -> None:
        with self._lock:
            self._namespaces.remove(namespace)
            run("ip", "link", "delete", namespace.name)
            run("ip", "netns", "delete", namespace.name)

    def virtual_address(self) -> str:
        """Returns a new address of the host, on which a `Forwarder` can listen."""
        with self._lock:
            address = f"10.77.0.{next(self._numbers)}"
        run("ip", "address", "add", f"{address}/24", "dev", BRIDGE)
        return address

    def name(self, name: str, address: str | None) -> None:
        """Publishes a name, or withdraws it."""
        with self._lock:
            self._names.pop(name, None)
            if address:
                self._names[name] = address
            self._write_hosts()

    def address_of(self, name: str) -> str | None:
        return self._names.get(name)

    def inside(self) -> list[str]:
        """Returns a prefix that runs a program of this machine in a new container of the network."""
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        return [*self.attach().enter, "unshare", "--mount", "sh", "-c", script, str(self.hosts)]

    def close(self) -> None:
        for namespace in list(self._namespaces):
            self.detach(namespace)
        run("ip", "link", "delete", BRIDGE)

    def _write_hosts(self) -> None:
        # The file is overwritten in place and keeps its size, so that a reader never finds it empty.
        lines = "".join(f"{address} {name}\n" for name, address in self._names.items()).encode()
        assert len(lines) <= HOSTS_BYTES
        with open(self.hosts, "r+b", buffering=0) as file:
            file.write(lines.ljust(HOSTS_BYTES, b"\n"))


class Forwarder:
    """A published port or a Service. It relays each connection to the address that `target` returns at that time."""

    def __init__(self, address: Address, target: Callable[[], Address | None]) -> None:
        self._listener, self._target = socket.create_server(address), target
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                # A relay ends when either side closes its connection.
                threading.Thread(target=self._relay, args=(client,), daemon=True).start()

    def _relay(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            if target := self._target():
                with socket.create_connection(target, timeout=5) as server:
                    server.settimeout(None)
                    responses = threading.Thread(target=_copy, args=(server, client), daemon=True)
                    responses.start()
                    _copy(client, server)
                    responses.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
