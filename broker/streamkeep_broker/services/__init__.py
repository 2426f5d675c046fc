"""The broker's gRPC services: produce, fetch, offsets, groups, transactions, queues and mirroring."""
