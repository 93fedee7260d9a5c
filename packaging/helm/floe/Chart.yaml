apiVersion: v2
name: floe
description: A Kafka-compatible message broker that replicates each partition with Raft
type: application
version: 0.1.3
kubeVersion: ">=1.25.0-0"
