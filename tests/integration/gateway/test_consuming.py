"""Members of groups and workers of queues."""

import asyncio
import signal
import sys

import pytest

from streamkeep.gateway.v1 import gateway_pb2 as pb
from tests.integration.gateway.clients import ack, fails, leave, receive
from tests.support.waiting import eventually

DYING_WORKER = """
import grpc, os, queue, sys
from streamkeep.gateway.v1 import gateway_pb2 as pb, gateway_pb2_grpc as rpc
requests = queue.Queue()
requests.put(pb.ConsumeRequest(join=pb.Join(topics=[sys.argv[2]], queue=sys.argv[2])))
for response in rpc.GatewayServiceStub(grpc.insecure_channel(sys.argv[1])).Consume(iter(requests.get, None)):
    if response.records:
        os.kill(os.getpid(), 9)
"""


async def test_a_group_commits_up_to_the_first_unacknowledged_record(gateway, topic):
    await gateway.publish(topic, *(b"%d" % n for n in range(10)))
    stream = await gateway.join(topic, group=topic, max_unacked=4)
    first, _, third, fourth = await receive(stream, 4)
    await ack(stream, fourth, first, third, first)
    assert [each.offset for each in await receive(stream, 3)] == [4, 5, 6]
    await leave(stream)
    stream = await gateway.join(topic, group=topic)
    assert [each.offset for each in await receive(stream, 9)] == list(range(1, 10))
    await ack(stream, first)
    await fails(receive(stream, 1), "INVALID_ARGUMENT", "no record of this stream")


async def test_a_rebalance_waits_for_acknowledgements_and_repeats_nothing(cluster, gateway):
    topic = cluster.topic(partitions=2)
    first = await gateway.join(topic, group=topic)
    for partition in (0, 1):
        await gateway.publish(topic, b"old", partition=partition)
    held = await receive(first, 2)
    arrival = asyncio.create_task(receive(await gateway.join(topic, group=topic), 1))
    acknowledged = set()
    while not arrival.done():
        await ack(first, *held)
        acknowledged |= {(each.partition, each.offset) for each in held}
        for partition in (0, 1):
            await gateway.publish(topic, b"new", partition=partition)
        held = await receive(first, 1)
    moved = arrival.result()[0]
    assert moved.offset == 1 + max(
        offset for partition, offset in acknowledged if partition == moved.partition
    )


@pytest.mark.parametrize("kind", ["group", "queue"])
async def test_a_frozen_client_loses_its_records(gateway, topic, kind):
    await gateway.publish(topic, b"a")
    frozen = await gateway.join(topic, max_processing_ms=50, **{kind: topic})
    await receive(frozen, 1)
    (record,) = await receive(await gateway.join(topic, **{kind: topic}), 1)
    assert (record.value, record.delivery_count) == (b"a", 2 if kind == "queue" else 0)
    await fails(receive(frozen, 1), "DEADLINE_EXCEEDED", "max_processing_ms")


async def test_jobs_can_be_postponed_retried_released_and_rejected(cluster, gateway, topic):
    await gateway.publish(topic, b"job")
    stream = await gateway.join(topic, queue=topic)
    jobs = await receive(stream, 1)
    for field in ("postpones", "retries"):
        await stream.write(pb.ConsumeRequest(**{field: [{"ack_id": jobs[-1].ack_id, "after_ms": 1}]}))
        jobs += await receive(stream, 1)
    await leave(stream)
    stream = await gateway.join(topic, queue=topic)
    jobs += await receive(stream, 1)
    assert [(each.delivery_count, each.job_id) for each in jobs] == [
        (n, jobs[0].job_id) for n in (1, 1, 2, 2)
    ]
    await stream.write(pb.ConsumeRequest(rejects=[pb.Reject(ack_id=jobs[-1].ack_id, reason="no such user")]))
    await leave(stream)
    (letter,) = cluster.records(f"{topic}.dead")
    assert letter.value == b"job"
    assert any(b"no such user" in value for _, value in letter.headers)


async def test_a_job_that_kills_its_workers_becomes_a_dead_letter(cluster, gateway, topic):
    await gateway.publish(topic, b"poison", b"good")
    worker = await asyncio.create_subprocess_exec(
        sys.executable, "-c", DYING_WORKER, gateway.grpc_address, topic
    )
    assert await worker.wait() == -signal.SIGKILL
    stream = await gateway.join(topic, queue=topic, queue_options={"max_losses": 1})
    (job,) = await receive(stream, 1)
    assert (job.value, job.delivery_count) == (b"good", 1)
    await ack(stream, job)
    (letter,) = await eventually(lambda: cluster.aio.wait_for_records(f"{topic}.dead", 1))
    assert letter.value == b"poison"


async def test_a_wrong_join_or_outcome_is_refused(gateway, topic):
    for fields in (
        {},
        {"group": "g" * 300},
        {"group": "g", "start": "error"},
        {"group": "g", "max_unacked": 10_001},
        {"group": "g", "queue_options": {"order": "key"}},
        {"group": "g", "value_format": 9},
        {"queue": "q", "start": "latest"},
        {"queue": "q", "queue_options": {"order": "time"}},
        {"queue": "q", "queue_options": {"max_failures": 0}},
    ):
        await fails(gateway.join(topic, **fields), "INVALID_ARGUMENT")
    await fails(gateway.join("missing", group="g"), "NOT_FOUND")
    await fails(gateway.join("missing", queue="q"), "NOT_FOUND")
    stream = await gateway.join(topic, group=topic)
    await fails(gateway.join(topic, queue=topic), "FAILED_PRECONDITION")
    await stream.write(pb.ConsumeRequest(retries=[pb.Retry(ack_id=1)]))
    await fails(receive(stream, 1), "INVALID_ARGUMENT", "only the jobs of a queue")
