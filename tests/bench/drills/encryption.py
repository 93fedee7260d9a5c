"""Measures the cost of TLS by running the same workload with TLS on every connection and without TLS."""

import shutil
import statistics
import subprocess

from launcher.cluster import Cluster

ROUNDS, RECORDS = 3, 200_000


def cost(cluster: Cluster) -> None:
    """throughput and latency with and without TLS, in alternating rounds"""
    files = cluster.directory / "certificates"
    for what in (["ca"], ["node", "--id", "1,2,3", "--cluster", "drill"]):
        subprocess.run([cluster.binary, "cert", *what, "--dir", files], check=True, capture_output=True, timeout=60)
    plain = cluster.settings
    encrypted = [f"tls.cert={files}/node-1-2-3.pem", f"tls.key={files}/node-1-2-3.key", f"tls.ca={files}/ca.pem"]
    encrypted += [*plain, "tls.peer=required", "tls.client=required"]
    figures: dict[str, dict[bool, list[float]]] = {}
    for has_tls in [False, True] * ROUNDS:
        cluster.settings = encrypted if has_tls else plain
        cluster.client_options = ["--ca", f"{files}/ca.pem"] if has_tls else []
        cluster.start(1, 2, 3)
        # Warm up first, because a new node is still preallocating its journal files.
        cluster.fill("warm", 12, RECORDS // 2)
        for name, field, arguments in (
            ("produce", "records_per_s", ["--partitions", "12", "--records", str(RECORDS)]),
            ("consume", "records_per_s", []),
            ("latency", "p50_ms", ["--duration", "2s"]),
        ):
            report = cluster.ask("bench", name, "--topic", "measured", *arguments)
            figures.setdefault(f"{name}, {field}", {False: [], True: []})[has_tls].append(report[field])
        cluster.end()
        for node in (1, 2, 3):
            shutil.rmtree(cluster.directory / str(node))
    for name, rounds in figures.items():
        ratio = statistics.median(rounds[True]) / statistics.median(rounds[False])
        print(f"{name}: without {sorted(rounds[False])}, with {sorted(rounds[True])}, ratio {ratio:.2f}")
