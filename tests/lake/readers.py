"""Reads the exporter's tables with DuckDB, PyIceberg and Spark."""

# mypy: disable-error-code="import-not-found"

import atexit
import functools
import json
import os
import subprocess
import tempfile
from dataclasses import dataclass
from typing import Any

from launcher.cluster import check
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import StaticTable
from pyspark.sql import SparkSession

from .servers import ACCESS_KEY, CACHE, SECRET_KEY, store_url

LIMIT_S = 300


@functools.cache
def scratch() -> str:
    directory = tempfile.TemporaryDirectory(prefix="floe-readers-")
    atexit.register(directory.cleanup)
    return directory.name


def store_properties() -> dict[str, str]:
    return {"s3.endpoint": store_url(), "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY, "client.region": "us-east-1", "s3.path-style-access": "true"}


@functools.cache
def spark() -> Any:
    builder = SparkSession.builder.master("local[2]")
    for name, value in {
        "spark.driver.extraClassPath": f"{CACHE}/spark/*",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.bindAddress": "127.0.0.1",
        "spark.log.level": "ERROR",
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.shuffle.partitions": "2",
        "spark.sql.warehouse.dir": scratch(),
    }.items():
        builder = builder.config(name, value)

    java_home = os.environ.get("JAVA_HOME", "")
    os.environ["JAVA_HOME"] = os.environ["FLOE_TEST_SPARK_JAVA"]
    try:
        return builder.getOrCreate()
    finally:
        os.environ["JAVA_HOME"] = java_home


@functools.cache
def spark_catalog(location: str) -> str:
    """Adds a REST catalog or a folder of tables to Spark, and returns its name there."""
    name = f"catalog{spark_catalog.cache_info().currsize}"
    settings = {"type": "hadoop", "warehouse": location}
    if location.startswith("http"):
        settings = {"type": "rest", "uri": location, "io-impl": "org.apache.iceberg.aws.s3.S3FileIO"} | store_properties()

    spark().conf.set(f"spark.sql.catalog.{name}", "org.apache.iceberg.spark.SparkCatalog")
    for key, value in (settings | {"cache-enabled": "false"}).items():
        spark().conf.set(f"spark.sql.catalog.{name}.{key}", value)
    return name


def duckdb(view: str, sql: str) -> Any:
    setup = [f"set extension_directory = '{scratch()}'", "set autoinstall_known_extensions = false"]
    for name in ("avro", "httpfs", "iceberg"):
        [extension] = CACHE.glob(f"python/lib/*/site-packages/duckdb_extension_{name}/**/*.duckdb_extension")
        setup += [f"install '{extension}'", f"load {name}"]
    endpoint = store_url().removeprefix("http://")
    setup.append(f"create secret (type s3, key_id '{ACCESS_KEY}', secret '{SECRET_KEY}', endpoint '{endpoint}', url_style 'path', use_ssl false)")

    script = f".output /dev/null\n{';'.join(setup)};\n{view};\n.output\n{sql};"
    done = subprocess.run(["duckdb", "-no-init", "-bail", "-json"], input=script, capture_output=True, text=True, check=False, timeout=LIMIT_S)
    check(done.returncode == 0, done.stderr)
    return json.loads(done.stdout)


@dataclass(frozen=True)
class Table:
    destination: str
    name: str
    catalog_url: str | None = None
    namespace: str = "floe"

    def duckdb(self, sql: str) -> Any:
        """Runs a query in which the table is `t`."""
        if self.catalog_url is None:
            return duckdb(f"create view t as from iceberg_scan('{self.destination}/{self.name}')", sql)

        attach = f"attach '' as lake (type iceberg, endpoint '{self.catalog_url}', authorization_type 'none', access_delegation_mode 'none')"
        return duckdb(f"{attach}; create view t as from lake.{self.namespace}.{self.name}", sql)

    def pyiceberg(self) -> Any:
        if self.catalog_url is None:
            return StaticTable.from_metadata(f"{self.destination}/{self.name}", store_properties())
        return RestCatalog("test", uri=self.catalog_url, **store_properties()).load_table(f"{self.namespace}.{self.name}")

    def spark_name(self) -> str:
        if self.catalog_url is None:
            return f"{spark_catalog(self.destination)}.{self.name}"
        return f"{spark_catalog(self.catalog_url)}.{self.namespace}.{self.name}"

    def spark(self, sql: str) -> list[dict[str, Any]]:
        """Runs a statement in which the table is `{t}`."""
        return [row.asDict(recursive=True) for row in spark().sql(sql.replace("{t}", self.spark_name())).collect()]

    def maintain(self, procedure: str, arguments: str = "") -> list[dict[str, Any]]:
        """Calls one of Spark's procedures."""
        catalog, table = self.spark_name().split(".", 1)
        return self.spark(f"call {catalog}.system.{procedure}(table => '{table}'{arguments})")

    def registered(self, catalog_url: str) -> Table:
        """Adds the current version to a catalog, through which Spark reads a bucket without Hadoop's client."""
        catalog = RestCatalog("test", uri=catalog_url, **store_properties())
        catalog.create_namespace_if_not_exists("registered")
        catalog.register_table(f"registered.{self.name}", self.pyiceberg().metadata_location)
        return Table(self.destination, self.name, catalog_url, "registered")

    def read_by_all(self, columns: list[str], where: str = "true", for_spark: Table | None = None) -> dict[str, list[dict[str, Any]]]:
        """The rows that each engine returns, in the order of their records."""
        order = ["floe_generation", "floe_partition", "floe_offset"]
        sql = f"select {', '.join(columns)} from {{t}} where {where} order by {', '.join(order)}"
        arrow = self.pyiceberg().scan(row_filter=where, selected_fields=tuple({*order, *columns})).to_arrow()

        return {
            "DuckDB": self.duckdb(sql.format(t="t")),
            "PyIceberg": arrow.sort_by([(name, "ascending") for name in order]).select(columns).to_pylist(),
            "Spark": (for_spark or self).spark(sql),
        }
