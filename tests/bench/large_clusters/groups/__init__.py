"""The rolling restart of a large consumer group (scripts/bench large-groups)."""
