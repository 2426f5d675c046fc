"""Opens a log after a clean shutdown or a crash."""
