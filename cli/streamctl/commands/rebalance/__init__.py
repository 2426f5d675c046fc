"""`streamctl cluster rebalance`: its planner, its schedule, and the command that runs them."""
