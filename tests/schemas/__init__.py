"""Acceptance tests and the benchmark of the schema registry, with real nodes and clients. scripts/test-schemas runs them."""
