"""Lets Kafka's consumers with `group.protocol=consumer` (KIP-848) join groups with broker-side assignment.

These members poll for their assignments with ConsumerGroupHeartbeat requests, while Streamkeep's own
consumers have assignments pushed to them over a stream. Both kinds share the same stored records and
assignors, so they can be in one group.
"""
