"""Flights in, counts and delays by carrier out: each flight is counted exactly once, whatever is killed.

    python examples/exactly_once.py localhost:7101 counter-1

It reads JSON departures from the topic `flights`. For every batch it writes one subtotal for each carrier to
`carrier-delays`, in one transaction with the batch's offsets. Start it under several names to share the work.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import sys
from collections import defaultdict
from contextlib import suppress

from streamkeep import ConsumedBatch, Consumer, Producer, StreamkeepError
from streamkeep.errors import TransactionAbortedError


def subtotals(batch: ConsumedBatch) -> dict[str, dict[str, object]]:
    """By carrier. Each names the records that it counts, so that a reader can audit the totals."""
    delays: dict[str, dict[int, int]] = defaultdict(dict)
    for record in batch.records():
        if record.value is not None:
            flight = json.loads(record.value)
            delays[flight["carrier"]][record.offset] = flight["dep_delay"] or 0
    return {
        carrier: {
            "flights": len(by_offset),
            "delay_minutes": sum(by_offset.values()),
            "partition": batch.topic_partition.partition,
            "offsets": list(by_offset),
        }
        for carrier, by_offset in delays.items()
    }


async def count(bootstrap: str, name: str) -> None:
    async with (
        Producer(bootstrap, transactional_id=name) as producer,
        Consumer(bootstrap, group="carrier-delays", instance_id=name) as consumer,
    ):
        await consumer.subscribe("flights")
        async for batch in consumer.batches():
            try:
                async with producer.transaction(consumer) as transaction:
                    for carrier, subtotal in subtotals(batch).items():
                        await transaction.send(
                            "carrier-delays", json.dumps(subtotal).encode(), key=carrier.encode()
                        )
            except TransactionAbortedError as error:
                logging.warning("the batch is read again: %s", error)


def main() -> None:
    parser = argparse.ArgumentParser(description="Count flights and delays by carrier, exactly once.")
    parser.add_argument("bootstrap", help="host:port of a coordinator")
    parser.add_argument("name", help="of this instance; use the same one when you restart it")
    arguments = parser.parse_args()
    try:
        with suppress(KeyboardInterrupt):
            asyncio.run(count(arguments.bootstrap, arguments.name))
    except StreamkeepError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
