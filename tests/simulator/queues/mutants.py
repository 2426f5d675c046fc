"""Work queues, broken on purpose."""

import asyncio
from functools import partial
from unittest.mock import patch

from streamkeep.queues import letters
from streamkeep.queues.handlers import HandlerPool
from streamkeep_broker.groups.queues.dispatcher import Dispatcher
from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_broker.groups.queues.journal import Journal
from streamkeep_broker.groups.queues.key_order import KeyOrder
from streamkeep_broker.groups.queues.letter_writer import LetterWriter
from streamkeep_broker.groups.queues.pace import Pace
from streamkeep_broker.groups.queues.schedule import Schedule
from streamkeep_broker.groups.queues.state import NO_KEY
from streamkeep_broker.groups.queues.workers import Workers
from streamkeep_broker.kafka.data_path import share_fetch
from streamkeep_broker.kafka.data_path.share_acknowledge import ShareAcknowledge
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.group_records_pb2 import QueueSlot
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.queues.story import run_programs_seed, run_seed


def in_queues(seed):
    return look_with(run_seed, seed)


def in_queue_programs(seed):
    return look_with(run_programs_seed, seed)


async def send_before_stored(self, correct=HostedQueue._store_change):
    try:
        self._write()
    except StreamkeepError:
        await correct(self)


def apply_every_slot(self, slots, correct=Journal.replay):
    generation = slots[0].generation if slots else 0
    return correct(
        self, {number: QueueSlot(generation=generation, change=each.change) for number, each in slots.items()}
    )


def free_key_on_retry(self, each, outcome, due_ms=0, *, keeps_place=False, correct=Dispatcher._wait):
    if due_ms and each.key:
        self.key_order.remove_and_unblock([each])
        each = each._replace(key=NO_KEY)
    correct(self, each, outcome, due_ms, keeps_place=keeps_place)


async def leave_letter_unawaited(*arguments, correct=letters.send_dead_letter, **options):
    async def acknowledged():
        pass

    await correct(*arguments, **options)
    return acknowledged()


async def trust_every_return(self, slot, job):
    async with asyncio.timeout(self._member.options.max_processing_ms / 1_000):
        await self._handler(job)


def merge_each_lease(deliveries, correct=share_fetch.merge_batches):
    leases, batches = {}, []
    for each in sorted(deliveries):
        leases.setdefault(id(each.frame), []).append(each)
    for lease in leases.values():
        batch = yield from correct(lease)
        batches.append(batch)
    return b"".join(batches)


async def confirm_at_once(self):
    return self._outcomes


async def settle_before_letter(self, plan, partition, letters, limit_bytes, *, correct=LetterWriter._write):
    self._finish(partition, letters)
    await correct(self, plan, partition, letters, limit_bytes)


def skip_last_woken(self, partition, offsets, correct=Schedule._add_ranges):
    correct(self, partition, offsets[:-1])


def _mutant(name, mistake, owner, attribute, broken, *, look=in_queues, first_seed=0):
    return Mutant(name, mistake, partial(patch.object, owner, attribute, broken), look, first_seed)


MUTANTS = (
    _mutant(
        "lease-before-stored",
        "a queue's host sends leases before they are stored",
        HostedQueue,
        "_store_change",
        send_before_stored,
        first_seed=14,
    ),
    _mutant(
        "old-generation-applied",
        "a new host applies slots of an earlier generation",
        Journal,
        "replay",
        apply_every_slot,
    ),
    _mutant(
        "retry-frees-key",
        "a retried job lets the next one with its key go first",
        Dispatcher,
        "_wait",
        free_key_on_retry,
    ),
    _mutant(
        "dead-before-letter",
        "a job is settled as dead before its letter is acknowledged",
        letters,
        "send_dead_letter",
        leave_letter_unawaited,
    ),
    _mutant(
        "hidden-cancel-acknowledges",
        "a handler that hides its cancellation acknowledges its job",
        HandlerPool,
        "_call_in_time",
        trust_every_return,
        look=in_queue_programs,
    ),
    _mutant(
        "unfound-jobs-uncounted",
        "a new host counts only the blocked jobs that it has found again",
        KeyOrder,
        "blocked_total",
        property(lambda self: self.blocked_count),
        first_seed=2,
    ),
    _mutant(
        "mark-without-waking",
        "a span's mark advances past a job that is not woken",
        Schedule,
        "_add_ranges",
        skip_last_woken,
    ),
    _mutant("rate-not-charged", "leases use none of a queue's rate", Pace, "_cost_us", lambda self, count: 0),
    _mutant(
        "pause-ignored",
        "a host confirms a pause and goes on leasing",
        Pace,
        "pause",
        lambda *_: None,
        first_seed=1,
    ),
    _mutant(
        "retry-to-any-worker",
        "a retry may go to the worker that has just failed it",
        Workers,
        "tried_after",
        lambda self, tried, number: 0,
        look=in_queue_programs,
    ),
    _mutant(
        "compressed-size-cached",
        "a host weighs its decoded batches by their compressed size",
        Frame,
        "decoded_bytes",
        property(lambda self: self.size_bytes),
        look=in_queue_programs,
        first_seed=1,
    ),
    _mutant(
        "share-leases-unmerged",
        "a share response has one batch for each lease, although leases interleave",
        share_fetch,
        "merge_batches",
        merge_each_lease,
    ),
    _mutant(
        "share-confirmed-early",
        "a relay confirms acknowledgements before the host has stored them",
        ShareAcknowledge,
        "confirm",
        confirm_at_once,
    ),
    _mutant(
        "share-settled-before-letter",
        "a queue's host finishes a record before its dead letter is stored",
        LetterWriter,
        "_write",
        settle_before_letter,
    ),
)
