"""Kafka's consumers with `group.protocol=consumer` (KIP-848), as members of groups that the broker assigns.

These members poll for their assignments with ConsumerGroupHeartbeat requests, while Streamkeep's own
consumers have assignments pushed to them over a stream. Both kinds share the same stored records and
assignors, so they can be in one group.
"""
