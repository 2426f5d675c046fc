"""A share group beside the queue: models of Kafka's share consumer, which speak the real protocol.

Each session picks a broker and partitions. Its records are accepted, released, rejected, renewed, left to
expire, or dropped with the connection. Two of them may be one consumer's. Most seeds have a dead-letter
topic, which refuses letters now and then.
"""

import asyncio
from collections import Counter
from contextlib import nullcontext, suppress
from itertools import count
from unittest.mock import patch

from streamkeep import Consumer, Producer
from streamkeep.errors import StreamkeepError
from streamkeep_broker.kafka.relay.link import RelayLink
from streamkeep_broker.kafka.relay.relay import Notice
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.queues import offsets_in
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC, share_queue_name
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.kafka.share_session import (
    ACCEPT,
    REJECT,
    RELEASE,
    RENEW,
    RawSession,
    errors_of,
    partitions_of,
    records_of,
    subscribe,
)
from tests.support.kafka.simulated import LISTENER, SimulatedClient

MERGED = "a share response has exactly its acquired records, in ascending batches"
ASKED = "a share response has only written records of the session's partitions, within MaxRecords"
FINAL = "no record is delivered after its acceptance or rejection was confirmed"
COUNTED = "a delivery count exceeds that of every confirmed release, and not the limit"
ALONE = "a record's last delivery has a response to itself"
FINISHED = "every record of a share group is accepted, or dropped and logged"
LETTERED = "every record that a share group has given up has a dead letter, and no other has"
RETRIABLE = "a share session gets only errors that clients recover from"

GROUP, TOPIC, LETTERS = "sharers", "shared", "dlq.shared"
QUEUE = share_queue_name(GROUP, TOPIC)
PARTITIONS, CONSUMERS, BATCHES = 2, 3, 12
LIMIT, LOCK_S, DRAIN_S = 4, 2, 120
SETTINGS = LISTENER | {"kafka_share_delivery_limit": str(LIMIT), "kafka_share_record_lock_ms": f"{LOCK_S}000"}
ACTIONS = {
    "fetch": 5,
    "commit": 3,
    "split": 5,
    "renew": 1,
    "stall": 1,
    "close": 1,
    "vanish": 1,
    "reconnect": 1,
}
"""What a consumer does with its records, by weight."""
EXPECTED_ERRORS = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.INVALID_RECORD_STATE,
    ErrorCode.SHARE_SESSION_NOT_FOUND,
)
REQUIRED = (
    *("share host killed", "share letter written", "share letter refused"),
    *(f"share {each.name}" for each in (ACCEPT, RELEASE, REJECT, RENEW, *Notice, *EXPECTED_ERRORS)),
)


class Shares:
    """Records are known by their partition and offset, which their values repeat."""

    def __init__(self, world):
        self._world, self._rng = world, world.simulation.rng(GROUP)
        self._require, self._note = world.ledger.require, world.simulation.note
        self._written, self._accepted, self._dropped = set(), set(), set()
        self._has_letters, self._has_siblings = self._rng.random() < 0.7, self._rng.random() < 0.5
        self._confirmed = {}
        """The last confirmed acknowledgement of each record, except renewals, with its delivery count."""

    async def start(self):
        await self._world.admin.create_topic(TOPIC, partitions=PARTITIONS)
        (self._topic_id,) = await subscribe(
            {each: self._connect(each) for each in self._world.brokers}, GROUP, [TOPIC]
        )
        if self._has_letters:
            await self._world.admin.create_topic(LETTERS, partitions=1, settings={"share_dead_letters": "on"})
            configs = {DEAD_LETTER_TOPIC: LETTERS, COPY_RECORD: "true"}
            assert not await RawShareGroup(self._connect(1), GROUP).configure(configs)
        self._refusing = asyncio.create_task(self._refuse_letters())
        self._writing = asyncio.create_task(self._write())
        self._consumers = [asyncio.create_task(self._consume(number)) for number in range(CONSUMERS)]

    async def finish(self):
        await asyncio.gather(self._writing, self._refusing)
        world, info, deadline_s = self._world, None, self._world.simulation.loop.time() + DRAIN_S
        while info is None or info.acknowledged + info.discarded + info.dead_lettered != len(self._written):
            await asyncio.sleep(0.3)
            with suppress(StreamkeepError):
                if not self._has_letters:
                    await world.admin.discard_dead_letters(QUEUE)
                info = await world.admin.describe_queue(QUEUE)
            self._require(world.simulation.loop.time() < deadline_s, FINISHED, info)
            world.ledger.raise_violation()
        for each in self._consumers:
            if not each.cancel():
                each.result()
        lettered = await self._read_letters(info) if self._has_letters else set()
        missing = self._written - self._accepted - self._dropped - lettered
        is_counted = info.acknowledged <= len(self._accepted) and info.discarded <= len(self._dropped)
        self._require(is_counted and not missing, FINISHED, (sorted(missing), info))
        world.ledger.raise_violation()

    async def _read_letters(self, info):
        place, lettered = (LETTERS, 0), set()
        end = (await self._world.admin.list_offsets({place: "latest"})).values_or_raise()[place].offset
        async with Consumer(self._world.client) as reader:
            await reader.assign([place])
            async for letter in reader.records(until={place: end}):
                self._note("share letter written")
                source = tuple(
                    int(dict(letter.headers)[f"__dlq.errors.{it}"]) for it in ("partition", "offset")
                )
                self._require(letter.value == b"%d:%d" % source, LETTERED, letter)
                lettered.add(source)
        final = {
            kind: {at for at, it in self._confirmed.items() if it[0] == kind} for kind in (ACCEPT, REJECT)
        }
        is_right = final[REJECT] <= lettered and lettered.isdisjoint(final[ACCEPT])
        is_counted = (info.dead_lettered, info.discarded) == (len(lettered), 0)
        self._require(is_right and is_counted, LETTERED, (sorted(lettered), final, info))
        return lettered

    async def _refuse_letters(self):
        for value in ("off", "on") * 2 if self._has_letters else ():
            await asyncio.sleep(self._rng.uniform(0, 3))
            while not await self._opt_in(value):
                await asyncio.sleep(0.5)

    async def _opt_in(self, value):
        with suppress(StreamkeepError):
            if value == "on" and (await self._world.admin.describe_queue(QUEUE)).problems:
                self._note("share letter refused")
            await self._world.admin.alter_topic_settings(LETTERS, set={"share_dead_letters": value})
            return True
        return False

    def logged(self, notice, ranges):
        self._note(f"share {notice.name}")
        if notice in (Notice.REJECTED, Notice.EXHAUSTED):
            self._dropped |= offsets_in(ranges)

    def _connect(self, broker):
        return SimulatedClient(self._world.fabric, f"broker-{broker}:9092")

    async def _write(self):
        ends, sent = Counter(), []
        async with Producer(self._world.client) as producer:
            for _ in range(BATCHES):
                partition = self._rng.randrange(PARTITIONS)
                places = [(partition, ends[partition] + each) for each in range(self._rng.randint(1, 14))]
                ends[partition] += len(places)
                self._written.update(places)
                sent.append(
                    await producer.send_many(TOPIC, [b"%d:%d" % each for each in places], partition=partition)
                )
                await asyncio.sleep(self._rng.uniform(0, 1.5))
            for deliveries in sent:
                await deliveries

    async def _consume(self, number):
        rng = self._world.simulation.rng(f"{GROUP}-{number}")
        brokers, is_sibling = list(self._world.brokers), self._has_siblings and number > 0
        if is_sibling:
            brokers = brokers[:1] if number == 1 else brokers[1:]
        for attempt in count():
            member = "siblings" if is_sibling else f"{number}-{attempt // 2}"
            partitions = rng.sample(range(PARTITIONS), rng.randint(1, PARTITIONS) if number else PARTITIONS)
            with suppress(OSError):
                client = self._connect(broker := rng.choice(brokers))
                session = RawSession(client, GROUP, member, {self._topic_id: partitions})
                try:
                    await self._use(session, broker, rng)
                finally:
                    await session.client.close()
            await asyncio.sleep(0.2)

    async def _use(self, session, broker, rng):
        pending = {}
        while True:
            records = await self._fetch(session, pending, rng.choice((3, 8, 20)))
            pending = {each: rng.choices((ACCEPT, RELEASE, REJECT), (5, 5, 1))[0] for each in records}
            if not records:
                continue
            await asyncio.sleep(0 if self._world.is_healed else rng.uniform(0, 0.6))
            (action,) = rng.choices(list(ACTIONS), ACTIONS.values())
            if action == "vanish":
                return
            if action == "stall":
                await asyncio.sleep(LOCK_S)
            elif action == "reconnect":  # As Kafka's clients do, it tries to continue the session.
                await session.client.close()
                session.client = self._connect(broker)
            elif action == "renew":
                await self._acknowledge(session, dict.fromkeys(records, RENEW))
            elif action == "split":
                # Neighbors get different delivery counts, so their next leases interleave.
                again = await self._fetch(session, dict.fromkeys(records[1::2], RELEASE), len(records))
                # A kept record comes again if its lock has ended, and is acknowledged once.
                latest = {each[1:3]: each for each in records[::2] + again}
                pending = dict.fromkeys(latest.values(), RELEASE)
            elif action != "fetch":
                await self._acknowledge(session, pending, closes=action == "close")
                pending = {}
            pending = pending if session.epoch else {}

    async def _fetch(self, session, acknowledgements, max_records):
        self._sending(acknowledgements)
        confirmed = dict(self._confirmed)
        response = await session.fetch(acknowledgements, max_records=max_records, max_wait_ms=1_000)
        self._answered(acknowledgements, response, "acknowledge_error_code")
        try:
            records = records_of(response)
        except AssertionError as error:
            self._require(False, MERGED, error)
            return []
        for each in records:
            kind, earlier_count = confirmed.get(each[1:3], (RELEASE, 0))
            is_asked = each.partition in session.partitions[self._topic_id] and len(records) <= max_records
            self._require(is_asked and each.value == b"%d:%d" % each[1:3], ASKED, each)
            self._require(kind == RELEASE, FINAL, each)
            self._require(earlier_count < each.delivery_count <= LIMIT, COUNTED, each)
            self._require(each.delivery_count < LIMIT or len(records) == 1, ALONE, records)
        return records

    async def _acknowledge(self, session, acknowledgements, *, closes=False):
        self._sending(acknowledgements)
        self._answered(
            acknowledgements, await session.acknowledge(acknowledgements, closes=closes), "error_code"
        )

    def _sending(self, acknowledgements):
        self._accepted.update(each[1:3] for each, kind in acknowledgements.items() if kind == ACCEPT)

    def _answered(self, acknowledgements, response, error_field):
        for code in sorted(errors_of(response)):
            self._note(f"share {code.name}")
            self._require(code in EXPECTED_ERRORS, RETRIABLE, response)
        stored = {
            each.partition_index for _, each in partitions_of(response) if not getattr(each, error_field)
        }
        for each, kind in acknowledgements.items():
            if each.partition in stored:
                self._note(f"share {kind.name}")
                if kind != RENEW:
                    self._confirmed[each[1:3]] = kind, each.delivery_count


def reading_logs(shares):
    """Tell `shares`, unless it is None, what the relays log."""

    def log_notices(link, correct=RelayLink._log_notices):
        for notice, ranges in link.relay.notices.items():
            shares.logged(notice, ranges)
        correct(link)

    return nullcontext() if shares is None else patch.object(RelayLink, "_log_notices", log_notices)
