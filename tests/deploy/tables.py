"""Fills a topic for the exporter, gives it a real S3 store, and reads its table with DuckDB."""

# mypy: disable-error-code="import-not-found"

import json
import subprocess
import sysconfig
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
from launcher.cluster import until

from .network import HOST_ADDRESS
from .tools import DeployTest

SCHEMA = json.dumps({"type": "object", "properties": {"speed": {"type": "integer"}}})
BUCKET = "s3://lake/floe"
# The bridge exists only in the network namespace of the tests.
STORE = f"{HOST_ADDRESS}:8333"
KEY_ID, SECRET_KEY = "floetest", "floetestsecret"
KEY_FILE = f"aws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET_KEY}\n"


def positions(speeds: range) -> str:
    return "".join(json.dumps({"speed": speed}) + "\n" for speed in speeds)


def start_store(test: DeployTest) -> None:
    """Starts SeaweedFS with an empty bucket."""
    home = test.directory / "store"
    home.mkdir()
    identity = {"name": "floe", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}], "actions": ["Admin", "Read", "Write", "List"]}
    (home / "s3.json").write_text(json.dumps({"identities": [identity]}))

    options = [f"-dir={home}", f"-ip={HOST_ADDRESS}", "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=64"]
    options += ["-s3", "-s3.port.iceberg=0", f"-s3.config={home}/s3.json", f"-filer.localSocket={home}/filer.sock", f"-s3.localSocket={home}/s3.sock"]
    test.spawn("store", "env", f"TMPDIR={home}", "weed", "server", *options)

    def put(path: str, body: str) -> bool:
        signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY_ID}:{SECRET_KEY}", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        command = ["curl", "-fs", "--max-time", "30", *signature, "-X", "PUT", "--data-binary", body, f"http://{STORE}/{path}"]
        return subprocess.run(command, capture_output=True).returncode == 0

    until(lambda: put("lake", ""), "the bucket exists", pause_s=0.5)
    until(lambda: put("lake/ready", "ready"), "the store accepts objects", pause_s=0.5)


def reader() -> Any:
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        [file] = Path(sysconfig.get_path("purelib")).glob(f"duckdb_extension_{name}/**/*.duckdb_extension")
        connection.load_extension(str(file))

    connection.sql(f"create secret (type s3, key_id '{KEY_ID}', secret '{SECRET_KEY}', endpoint '{STORE}', url_style 'path', use_ssl false)")
    return connection


def await_speeds(table: Path | str, speeds: range, is_running: Callable[[], bool], column: str = "speed") -> None:
    """Waits until the table has each speed exactly once. A folder has another path here than in the container."""

    def is_complete() -> bool:
        assert is_running(), "the exporter has exited"
        with reader() as connection:
            rows = connection.sql(f"select {column} from iceberg_scan('{table}', allow_moved_paths = {isinstance(table, Path)}) order by 1").fetchall()
        return bool(rows == [(speed,) for speed in speeds])

    until(is_complete, f"{table} has the speeds {speeds}", pause_s=1, ignoring=[duckdb.Error])
