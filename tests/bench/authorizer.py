"""What ACLs cost: one decision, and a cluster with the authorizer beside one without. Both are plaintext."""

import asyncio
import logging
import time
from contextlib import AsyncExitStack
from statistics import median

from streamkeep import Acl, Admin, Consumer, Producer
from streamkeep.testing import Cluster
from streamkeep_broker.services.access.producers import WritePermits
from streamkeep_common.access.caller import Caller, Policy
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.image import ClusterImage, apply
from streamkeep_common.image.access import acl_to_record
from streamkeep_common.seams.network import ANONYMOUS, CallInfo
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord

TURNS = {1: 8_000, 2_000: 1_500}
"""By records a turn. One is the worst case, since each batch is checked."""
VALUE = bytes(100)
SERVERS = {"broker_principals": ANONYMOUS, "coordinator_principals": ANONYMOUS}
ACLS = [
    Acl(ANONYMOUS, "all", "topic", "bench", prefix=True),
    *(Acl(ANONYMOUS, "read", "topic", f"other-{each}", prefix=each % 2 == 0) for each in range(9_999)),
]


def microseconds(call, arguments):
    began = time.perf_counter()
    for each in arguments:
        call(*each)
    return (time.perf_counter() - began) / len(arguments) * 1e6


def decisions():
    records = [MetadataRecord(acl=acl_to_record(each)) for each in ACLS]
    image, _ = apply(
        ClusterImage(feature_level=6),
        [*records, MetadataRecord(topic={"name": "bench", "topic_id": bytes(16)})],
        1,
    )
    decide = Authorizer(image.access.acls).decide
    first, *attempts = [(ANONYMOUS, "127.0.0.1", "write", "topic", f"bench-{each}") for each in range(10_000)]
    permits = WritePermits(Caller(Policy(lambda: image, lambda: True, ()), None, CallInfo("127.0.0.1:1"), ""))
    permits.check(bytes(16), 1, "")
    print(f"indexing one principal's {len(ACLS)} rules: {microseconds(decide, [first]) / 1000:.0f} ms")
    print(f"first decision for a resource: {microseconds(decide, attempts):.2f} µs")
    print(f"later decisions: {microseconds(decide, attempts * 20):.2f} µs")
    print(f"check of a produced batch: {microseconds(permits.check, [(bytes(16), 1, '')] * 200_000):.2f} µs")


def decisions_by_group():
    """Each group has 50 rules. The two callers take turns, because the machine's speed drifts."""
    groups = frozenset(f"Group:oidc:team-{each}" for each in range(200))
    rules = {group: [each._replace(principal=group) for each in ACLS[:50]] for group in groups}
    decide = Authorizer({ANONYMOUS: ACLS, **rules}).decide
    alone = [(ANONYMOUS, "127.0.0.1", "write", "topic", f"bench-{each}") for each in range(500)]
    member = [("User:oidc:ann", *each[1:], groups) for each in alone]
    print(f"first decision with 200 groups that all have rules: {microseconds(decide, member):.0f} µs")
    taken = [(microseconds(decide, alone * 10), microseconds(decide, member * 10)) for _ in range(51)]
    without, with_groups = map(median, zip(*taken, strict=True))
    print(f"later decisions with 200 groups: {with_groups:.2f} µs, {with_groups / without:.2f}x (target: 2x)")


class Workload:
    async def start(self, bootstrap, stack):
        async with Admin(bootstrap) as admin:
            for start in range(0, len(ACLS), 1_000):
                await admin.add_acls(ACLS[start : start + 1_000])
            await admin.create_topic("bench", partitions=1, settings={"durability": "os"})
        self._producer = await stack.enter_async_context(Producer(bootstrap))
        self._consumer = await stack.enter_async_context(Consumer(bootstrap))
        await self._consumer.assign({("bench", 0): 0})

    async def seconds(self, records):
        """From sending so many records until all are read."""
        began = time.perf_counter()
        await self._producer.send_many("bench", [VALUE] * records)
        await self._producer.flush()
        while records:
            records -= sum(map(len, await self._consumer.next_batches()))
        return time.perf_counter() - began


async def compare(*bootstraps):
    """The clusters take short turns, because the machine's speed drifts by more than the effect."""
    without, enforcing = workloads = Workload(), Workload()
    async with AsyncExitStack() as stack:
        for workload, bootstrap in zip(workloads, bootstraps, strict=True):
            await workload.start(bootstrap, stack)
        for records, turns in TURNS.items():
            taken = [{each: await each.seconds(records) for each in workloads} for _ in range(turns)]
            ratio = median(each[without] / each[enforcing] for each in taken)
            base_ms = median(each[without] for each in taken) * 1_000
            print(f"{records} at a time, written and read: {base_ms:.2f} ms; with ACLs {ratio:.3f}x as fast")


def main():
    logging.getLogger("streamkeep").setLevel(logging.ERROR)  # Only the broker enforces, of which Admin warns.
    decisions()
    decisions_by_group()
    with (
        Cluster(processes=True, broker_settings=SERVERS) as without,
        Cluster(processes=True, broker_settings=SERVERS | {"authorizer": "acl"}) as enforcing,
    ):
        asyncio.run(compare(without.bootstrap, enforcing.bootstrap))


if __name__ == "__main__":
    main()
