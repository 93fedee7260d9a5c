"""The benchmark of the exporter, which keeps topics as Iceberg tables."""
