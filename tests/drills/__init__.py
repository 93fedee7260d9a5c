"""What operators do to a cluster, measured while people write."""
