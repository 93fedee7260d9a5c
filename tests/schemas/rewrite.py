"""Reads a typed record of the Rust client with Confluent's deserializer, and writes it with its schema and a newer one.

Usage: rewrite.py REGISTRY_URL avro|json HEX. It prints the value and the bytes of both records as JSON.
"""

# mypy: disable-error-code="import-not-found,import-untyped"

import json
import sys
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext


def main(url: str, topic: str, record: str) -> None:
    registry: Any = SchemaRegistryClient({"url": url, "timeout": 20})
    context = SerializationContext(topic, MessageField.VALUE)
    serializer: Any = AvroSerializer if topic == "avro" else JSONSerializer
    deserializer: Any = AvroDeserializer if topic == "avro" else JSONDeserializer

    value = deserializer(schema_registry_client=registry, schema_str=None)(bytes.fromhex(record), context)

    schema = json.loads(registry.get_latest_version(f"{topic}-value").schema.schema_str)
    if topic == "avro":
        newer = {**schema, "fields": [{"name": "added", "type": "int", "default": 0}, *schema["fields"]]}
    else:
        newer = {**schema, "description": "It may have more properties."}

    records = [list(serializer(schema_registry_client=registry, schema_str=json.dumps(version))(content, context)) for version, content in [(schema, value), (newer, {**value, "added": 7})]]
    print(json.dumps([value, records]))


if __name__ == "__main__":
    main(*sys.argv[1:])
