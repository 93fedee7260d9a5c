"""Measures the schema registry and schema validation, with the nodes of tests/schemas."""
