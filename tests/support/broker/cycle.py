"""A commit cycle on the running event loop, for tests that make partitions by hand."""

import asyncio

from streamkeep_broker.replication.leading.commit_cycle import CommitCycle


def cycle_of(logs):
    return CommitCycle(call_soon=asyncio.get_running_loop().call_soon, stamp_ms=logs.retention_clock.stamp_ms)
