"""Authentication: who a caller is. Layers around the network seam, the same for both wires."""
