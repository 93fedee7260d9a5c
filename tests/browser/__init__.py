"""Tests of the console and the demo's map in Chromium. scripts/test-browser runs them."""

# The tests of the demo start no nodes through the launcher, but also need its clean environment.
import launcher  # noqa: F401
