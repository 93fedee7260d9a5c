"""Tests of scripts/test itself, and of the isolation of all tests from the user's environment."""
