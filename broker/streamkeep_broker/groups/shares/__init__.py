"""Kafka's share groups (KIP-932): their members, their configs, and the administration of their queues."""
