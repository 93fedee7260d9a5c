"""The benchmarks and drills, which scripts/bench starts. They may use the test suites, but no suite uses them."""
