"""Races that random faults seldom hit, staged step by step and checked by the same invariants."""

import asyncio

from streamkeep import TopicPartition
from streamkeep_broker.transactions.host import EXPIRY_S
from streamkeep_common.methods import WRITE_MARKERS
from tests.simulator.groups.idle import WRONG_BY_MS, IdleState
from tests.support.transaction_history.ledger import COMMITTED, IN_DOUBT, ORDERS, TransactionLedger

BROKERS = 3
PARTITIONS = [TopicPartition(ORDERS, number) for number in range(BROKERS)]


async def marker_arrives_again(stage):
    """One abort marker is delivered a second time, while the producer's next transaction is open."""
    ledger, producer = await _start(stage)
    _, transaction = await _write_everywhere(ledger, producer)
    sent = []
    stage.cluster.fabric.taps[WRITE_MARKERS.path] = lambda _source, *message: sent.append(message)
    await transaction.abort()
    attempt, transaction = await _write_everywhere(ledger, producer)
    target, data = sent[0]
    await stage.client.call_broker(
        f"{target}:7201", WRITE_MARKERS, WRITE_MARKERS.request_type.FromString(data), timeout_s=5
    )
    await transaction.commit()
    attempt.state = COMMITTED
    await _settle(stage, ledger)


async def host_dies_with_its_decision(stage):
    """The host alone has the decision to commit, and leads one of the partitions. Its successor aborts."""
    ledger, producer = await _start(stage)
    attempt, transaction = await _write_everywhere(ledger, producer)
    cluster, host = stage.cluster, await stage.host()
    for other in cluster.brokers.keys() - {host}:
        cluster.fabric.cut_both(f"broker-{host}", f"broker-{other}")
    attempt.state = IN_DOUBT
    committing = asyncio.create_task(transaction.commit())
    await stage.sleep(0.5)
    for number in cluster.brokers:
        cluster.fabric.cut_both("producer", f"broker-{number}")
    cluster.brokers[host].kill()
    await stage.sleep(10)
    cluster.fabric.heal()
    await cluster.start_broker(host)
    await asyncio.gather(committing, return_exceptions=True)
    attempt, transaction = await _write_everywhere(ledger, await stage.producer())
    await transaction.commit()
    attempt.state = COMMITTED
    await _settle(stage, ledger)


async def clock_is_ahead_at_expiry(stage):
    """The host's clock is ahead by more than the ids' expiration time when it looks for expired ones."""
    idle = IdleState(stage.client, stage.admin, PARTITIONS[0])
    await idle.add_transactional_ids()
    stage.cluster.brokers[await stage.host()].machine.clock.jump(WRONG_BY_MS)
    await stage.sleep(EXPIRY_S + 1)
    await idle.check()


async def _start(stage):
    await stage.admin.create_topic(ORDERS, partitions=BROKERS, replication_factor=1)
    return TransactionLedger(), await stage.producer(
        client=stage.client_on("producer"), transaction_timeout_ms=3_000
    )


async def _write_everywhere(ledger, producer):
    attempt, transaction = ledger.begin("producer"), await producer.begin_transaction()
    for topic, number in PARTITIONS:
        await (await transaction.send(topic, ledger.new_value(attempt, topic, None), partition=number))
    return attempt, transaction


async def _settle(stage, ledger):
    consumer = await stage.consumer()
    await consumer.assign(PARTITIONS)
    async for record in consumer.records(until=await consumer.end_offsets(PARTITIONS)):
        ledger.read("reader", PARTITIONS[record.partition], record.offset, record.value)
    ledger.check_reader("reader")
