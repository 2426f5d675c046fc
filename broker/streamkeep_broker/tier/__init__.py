"""Tiered storage: uploads logs to the cluster's bucket, reads them back, and deletes what has expired.

docs/internals/tiered-storage.md explains the design. Nothing here runs for a topic that was never tiered.
"""
