"""Plans `scripts/test changed`. tests/runner/test_changed.py tests this package."""
