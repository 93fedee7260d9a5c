"""Acceptance tests and the benchmark of `floe mirror`, with a real Kafka broker. scripts/test-mirror runs them."""
