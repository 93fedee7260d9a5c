"""`floe lake` with a REST catalog, through which other programs change the tables too."""

from typing import ClassVar

from . import samples, servers
from .case import BASE_PORT
from .exporting import ExportCase
from .readers import Table


class Catalog(ExportCase):
    url: ClassVar[str]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.url = cls.enterClassContext(servers.catalog(cls.home, BASE_PORT + 71))

    def setUp(self) -> None:
        super().setUp()
        self.namespace = f"n{self.directory.name}"
        self.use_bucket(servers.store_url(), url=self.url, namespace=self.namespace)

    def table(self, name: str) -> Table:
        return Table(self.destination, name, self.url, self.namespace)

    def test_erased_rows_stay_erased(self) -> None:
        self.create("people")
        for key in (b"ann", b"bo", b"ann"):
            self.produce_bytes("people", [b"here"], key=key)
        self.export("people")
        table = self.table("people")
        [original] = table.pyiceberg().inspect.files()["file_path"].to_pylist()

        table.spark("delete from {t} where floe_key = 'ann'")
        table.maintain("expire_snapshots", ", older_than => timestamp '2200-01-01', retain_last => 1")
        table.maintain("remove_orphan_files", ", prefix_listing => true")
        self.assertFalse(table.pyiceberg().io.new_input(original).exists())

        # The manifests of delete files must be carried along too.
        self.produce_bytes("people", [b"here"], key=b"cy")
        self.produce_bytes("people", [b"here"], key=b"di")
        self.export("people")
        table.spark("alter table {t} set tblproperties ('write.delete.mode' = 'merge-on-read')")
        table.spark("delete from {t} where floe_key = 'cy'")

        self.produce_bytes("people", [b"here"], key=b"ed")
        self.export("people")
        self.assert_rows(table, ["floe_key"], [["bo"], ["di"], ["ed"]])

    def test_other_writers_may_change_columns_but_not_the_partitioning(self) -> None:
        self.create("altered")
        self.add_schema("altered-value", "avro", samples.record("R", a="long", b="string"))
        self.produce("altered", [{"a": 1, "b": "dropped"}], "--schema", "altered-value")
        self.export("altered")

        table = self.table("altered")
        for change in ("rename column a to renamed", "drop column b", "add column note string comment 'theirs' first"):
            table.spark(f"alter table {{t}} {change}")
        self.produce("altered", [{"a": 2, "b": "new"}], "--schema", "altered-value")
        self.export("altered")
        self.assert_rows(table, ["note", "renamed", "b"], [[None, 1, None], [None, 2, "new"]])
        self.assertEqual(table.pyiceberg().schema().find_field("note").doc, "theirs")

        table.spark("alter table {t} add partition field floe_partition")
        self.assertIn("partitioned", self.export("altered", code=1).stderr)
        self.assertEqual(self.status("altered", code=1)["state"], "stopped")

    def test_rows_that_were_rolled_back_return_only_on_request(self) -> None:
        self.create("rolled")
        for value in range(2):
            self.produce("rolled", [value])
            self.export("rolled")

        table = self.table("rolled")
        table.maintain("rollback_to_snapshot", f", snapshot_id => {table.pyiceberg().history()[0].snapshot_id}")
        self.export("rolled")
        self.assertEqual(self.status("rolled")["rows"], 1)

        self.lake("resume", "rolled", "--from", 1, "--all-partitions")
        self.export("rolled")
        self.assert_rows(table, ["floe_generation", "floe_value"], [[0, "0"], [1, "1"]])

    def test_a_table_moves_into_a_catalog_and_a_folder_has_only_one_table(self) -> None:
        self.create("moved")
        self.produce("moved", [0])
        self.use_bucket(servers.store_url())
        self.export("moved")

        self.use_bucket(servers.store_url(), url=self.url, namespace="registered")
        self.assertIn("register", self.export("moved", code=1).stderr)
        table = Table(self.destination, "moved").registered(self.url)
        self.produce("moved", [1])
        self.export("moved")
        self.assert_rows(table, ["floe_value"], [["0"], ["1"]])

        self.create("listed")
        self.export("listed")
        self.use_bucket(servers.store_url())
        for topic in ("listed", "moved"):
            self.assertIn("belongs to a table of a catalog", self.export(topic, code=1).stderr)

    def test_tokens_come_from_a_file_or_a_provider_and_are_replaced(self) -> None:
        self.create("guarded")
        relay = self.enterContext(servers.relay(self.url))
        secret = self.directory / "secret"
        oauth = {"token_url": f"{relay.url}/token", "client_id": "exporter", "client_secret_file": secret, "scope": "catalog"}
        relay.token = "first"

        kinds: list[tuple[dict[str, object], str]] = [({"token_file": secret}, "{token}\n"), (oauth, servers.CLIENT_SECRET)]
        for count, (credentials, content) in enumerate(kinds):
            self.use_bucket(servers.store_url(), url=relay.url, namespace=self.namespace, **credentials)
            secret.write_text("wrong-credential")
            refusal = self.export("guarded", code=1).stderr
            self.assertIn("401", refusal)
            self.assertNotIn("wrong-credential", refusal)

            secret.write_text(content.format(token=relay.token))
            exporter = self.follow("guarded")
            self.produce("guarded", [0])
            self.await_rows("guarded", 2 * count + 1)

            relay.token += "-next"
            secret.write_text(content.format(token=relay.token))
            self.produce("guarded", [1])
            self.await_rows("guarded", 2 * count + 2)
            exporter.kill()
