"""`streamctl cluster grow`: its planner, its final check, and the command that runs them."""
