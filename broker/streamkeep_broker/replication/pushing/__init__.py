"""The leader's side of replication, which pushes batches to follower brokers as they are appended."""
