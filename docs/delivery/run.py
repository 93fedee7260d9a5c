"""Starts the delivery example beside `floe dev`, and runs it until Ctrl-C."""

import shutil
import signal
import socket
import subprocess
import sys
import time

from database import Database
from settings import APPS_PORT, DATA, SHOP_PORT, SOURCES

CONSUMERS = ["eta", "notify", "history"]
APPS_CONFIG = str(DATA / "apps.toml")
APP_SERVER = [
    *("floe", "apps", "serve", "--config", APPS_CONFIG),
    f"--set=listen=127.0.0.1:{APPS_PORT}",
    f"--set=private_listen=127.0.0.1:{APPS_PORT + 1}",
    f"--set=origins=['http://localhost:{SHOP_PORT}', 'http://127.0.0.1:{SHOP_PORT}']",
]


def floe(*arguments: str) -> None:
    if subprocess.call(["floe", *arguments], stdout=subprocess.DEVNULL) != 0:
        sys.exit(f"floe {arguments[0]} has failed")


def prepare() -> None:
    """Checks the ports and the database, and creates the topics, the app server's settings and the key for tokens."""
    if not shutil.which("floe"):
        sys.exit("floe is not on the PATH")

    for port in (SHOP_PORT, APPS_PORT, APPS_PORT + 1):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            sys.exit(f"Port {port} is taken. Stop the program that uses it, or set SHOP_PORT and APPS_PORT.")

    DATA.mkdir(exist_ok=True)
    Database().connection.close()

    floe("apply", str(SOURCES / "topics.toml"))
    if not (DATA / "signing.pem").exists():
        topics = ["--topic=positions", "--topic=deliveries", "--topic=notifications"]
        # All writers hash keys alike, so the server needs to watch only one partition for each key.
        floe("apps", "init", "--config", APPS_CONFIG, "--assume-default-partitioner", *topics)


def start(name: str) -> subprocess.Popen[bytes]:
    command = APP_SERVER if name == "app server" else [sys.executable, "-u", str(SOURCES / f"{name}.py")]

    # In its own session, a process does not get the terminal's Ctrl-C, so it is stopped only once.
    process = subprocess.Popen(command, start_new_session=True)
    print(f"Started {name} as process {process.pid}", flush=True)
    return process


def supervise(processes: dict[str, subprocess.Popen[bytes]]) -> None:
    """Restarts a consumer that has exited, as systemd or Kubernetes would."""
    while True:
        time.sleep(2)
        for name, process in processes.items():
            if process.poll() is None:
                continue
            if name not in CONSUMERS:
                sys.exit(f"The {name} has exited")
            processes[name] = start(name)


def main() -> None:
    for stop in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, lambda *_: sys.exit())
    prepare()

    processes: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for name in ["app server", "backend", *CONSUMERS]:
            processes[name] = start(name)
        supervise(processes)
    finally:
        for process in processes.values():
            process.terminate()
        for process in processes.values():
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                process.kill()


if __name__ == "__main__":
    main()
