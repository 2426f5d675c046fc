"""How a client reaches a cluster: its connections, the coordinators, cached metadata and routing."""
