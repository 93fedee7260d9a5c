"""Compares Floe with Apache Kafka, NATS JetStream and a minimal replicated log; scripts/bench compare starts it."""
