"""Checks of fetches that the disk of a leader does not serve: those from followers and from the bucket."""
