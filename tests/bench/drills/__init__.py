"""Runs operational procedures on real clusters, and measures their effect on producers."""
