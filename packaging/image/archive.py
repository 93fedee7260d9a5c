"""Packs a binary into an image that Docker, Podman and containerd can load.

It needs neither privileges nor a container engine. With SOURCE_DATE_EPOCH, the same inputs give the same archive.

Invariant: the image's configuration equals that of the Dockerfile, apart from the labels for the commit and the time."""

import argparse
import hashlib
import io
import json
import os
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from root import DATA_DIR, USER_ID, assemble, write

MEDIA_TYPE = "application/vnd.oci.image"
SECOND_NS = 10**9
EPOCH_S = int(os.environ.get("SOURCE_DATE_EPOCH", time.time()))
CREATED = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(EPOCH_S))


def configuration(version: str, commit: str) -> dict[str, Any]:
    labels = {
        "title": "Floe",
        "description": "A Kafka-compatible, Raft-replicated event-streaming broker",
        "licenses": "Apache-2.0",
        "version": version,
        "revision": commit,
        "created": CREATED,
    }

    return {
        "Labels": {f"org.opencontainers.image.{name}": text for name, text in labels.items() if text},
        "Env": ["PATH=/usr/bin"],
        "User": f"{USER_ID}:{USER_ID}",
        "WorkingDir": f"/{DATA_DIR}",
        "Volumes": {f"/{DATA_DIR}": {}},
        "ExposedPorts": {"9092/tcp": {}, "9192/tcp": {}, "9392/tcp": {}},
        "Healthcheck": {
            "Test": ["CMD", "/usr/bin/floe", "health-check"],
            "Interval": 5 * SECOND_NS,
            "Timeout": 5 * SECOND_NS,
            "StartPeriod": 120 * SECOND_NS,
        },
        "Entrypoint": ["/usr/bin/floe"],
        "Cmd": ["serve", "--config", "/etc/floe/floe.toml"],
    }


def normalized(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = USER_ID if entry.name == DATA_DIR else 0
    entry.gid = 0
    entry.uname = ""
    entry.gname = ""
    entry.mtime = EPOCH_S
    return entry


def packed(directory: Path) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for entry in sorted(directory.iterdir()):
            archive.add(entry, entry.name, filter=normalized)

    return buffer.getvalue()


def encoded(document: object) -> bytes:
    return json.dumps(document).encode()


def path_of(descriptor: dict[str, Any]) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def add_blob(layout: Path, kind: str, content: bytes) -> dict[str, Any]:
    """Stores the content under its digest, and returns its OCI descriptor."""
    descriptor = {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": f"sha256:{hashlib.sha256(content).hexdigest()}", "size": len(content)}
    write(layout / path_of(descriptor), content)
    return descriptor


def write_layout(layout: Path, root: Path, options: argparse.Namespace) -> None:
    layer = add_blob(layout, "layer.v1.tar", packed(root))
    image = {
        "architecture": options.architecture,
        "os": "linux",
        "created": CREATED,
        "config": configuration(options.version, options.commit),
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
    }
    config = add_blob(layout, "config.v1+json", encoded(image))
    parts = {"schemaVersion": 2, "mediaType": f"{MEDIA_TYPE}.manifest.v1+json", "config": config, "layers": [layer]}
    manifest = add_blob(layout, "manifest.v1+json", encoded(parts))

    # containerd takes the names from the index, in the full form to which `docker run floe` expands them.
    tags = ["latest", options.version]
    names = [{"io.containerd.image.name": f"docker.io/library/floe:{tag}", "org.opencontainers.image.ref.name": tag} for tag in tags]
    write(layout / "index.json", encoded({"schemaVersion": 2, "manifests": [{**manifest, "annotations": name} for name in names]}))
    write(layout / "oci-layout", encoded({"imageLayoutVersion": "1.0.0"}))

    # Docker and Podman read this file instead.
    described = {"Config": path_of(config), "RepoTags": [f"docker.io/library/floe:{tag}" for tag in tags], "Layers": [path_of(layer)]}
    write(layout / "manifest.json", encoded([described]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True)
    parser.add_argument("--notices", type=Path, required=True)
    parser.add_argument("--architecture", choices=["amd64", "arm64"], required=True)
    parser.add_argument("--version", required=True)
    parser.add_argument("--commit", default="")
    parser.add_argument("file", type=Path)
    options = parser.parse_args()

    os.umask(0o022)
    with tempfile.TemporaryDirectory() as work:
        root = Path(work, "root")
        assemble(options.program, options.notices, root)

        layout = Path(work, "layout")
        write_layout(layout, root, options)
        options.file.write_bytes(packed(layout))


if __name__ == "__main__":
    main()
