"""The admin client and its helpers, for managing topics, groups, transactions, access and the cluster.

`streamkeep.Admin` is built from three classes, each of which extends the one before:

- `admin.ClusterAdmin` has most of the methods. The SDK's own queues, Streams, Connect and mirroring use it.
- `tier.TierAdmin` adds tiered storage.
- `streamkeep.admin_client.Admin` adds mirror links. It needs mirroring, which is built on this package.
"""
