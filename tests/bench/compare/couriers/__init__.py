"""scripts/bench couriers: the most couriers that a cluster serves through an ordinary client (load/couriers.go)."""
