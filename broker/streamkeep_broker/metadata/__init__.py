"""The broker's session with the active coordinator, and its copy of the cluster metadata."""
