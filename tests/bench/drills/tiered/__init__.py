"""Drills for tiered storage and backups. `--scale` multiplies their sizes and rates, but not their goals."""
