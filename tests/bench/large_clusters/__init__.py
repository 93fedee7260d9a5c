"""The drills of scripts/bench large-clusters."""
