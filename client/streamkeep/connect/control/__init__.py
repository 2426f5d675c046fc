"""What Connect keeps in the cluster: the control topic and the offsets topic."""
