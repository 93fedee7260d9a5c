"""Measures Floe with the Kafka clients of tests/clients."""
