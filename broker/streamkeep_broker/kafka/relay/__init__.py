"""Serves Kafka's share sessions by joining the share group's work queues on behalf of each."""
