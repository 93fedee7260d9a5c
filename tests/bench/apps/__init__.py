"""Measures the app server, with the servers of tests/apps."""
