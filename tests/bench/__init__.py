"""The benchmarks and drills, which scripts/bench starts. They may use the test suites, but no suite uses them."""

import os

# The launcher then starts nodes with the product's defaults, and with any settings in the environment.
os.environ["FLOE_BENCHMARK"] = "1"
