"""Measures mirrors, with the servers of tests/mirror."""
