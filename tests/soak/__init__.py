"""A soak test of six real nodes on block devices that fail. jepsen-like/README.md describes it."""
