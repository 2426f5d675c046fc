"""The broker's part in mirroring topics from another cluster: storing copied batches and truncating logs."""
