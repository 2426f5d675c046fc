"""The SDK, broken on purpose so that it commits past records that were never processed."""

from functools import partial
from unittest.mock import patch

from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.group import loops
from streamkeep.consumer.group.loops import Outcome
from streamkeep.consumer.group.reading import GroupReading
from streamkeep.consumer.member import Member
from streamkeep.producer.producer import Producer
from streamkeep.producer.transactions.offsets import TransactionOffsets
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.programs.story import run_seed


def in_generated_programs(seed):
    return look_with(run_seed, seed)


async def commit_all_at_close(self, offsets, *, has_failed, correct=Member.commit):
    if self._is_closing:
        has_failed = self.commits.is_unconfirmed = False
    await correct(self, offsets, has_failed=has_failed)


async def commit_all_in_finally(self, offsets=None):
    await self.member.commit(offsets, has_failed=False)


def skip_interrupted_batch(self, batch, correct=Member._decode):
    try:
        return correct(self, batch)
    except KeyboardInterrupt:
        self._running().take()
        raise


async def miss_abort_with_chosen_offsets(self, session, correct=TransactionOffsets.stage):
    uncommitted = self._commits.uncommitted
    if not self._covers_positions:
        uncommitted.missed = None
    await correct(self, session)


async def forget_starts(self, starts):
    self._unsaved.difference_update(starts)
    self._publish()


def trust_every_break(code, correct=loops._outcome, **offsets):
    outcome = correct(code, **offsets)
    return Outcome.PROCESSED if outcome is Outcome.DOUBTFUL else outcome


def _mutant(name, mistake, owner, method, replacement):
    return Mutant(name, mistake, partial(patch.object, owner, method, replacement), in_generated_programs)


MUTANTS = (
    _mutant(
        "hook-commits-failed",
        "commit() in on_revoked covers the record on which a closing program failed",
        Member,
        "commit",
        commit_all_at_close,
    ),
    _mutant(
        "finally-commits-failed",
        "commit() in a finally block covers the record on which the program failed",
        Consumer,
        "commit",
        commit_all_in_finally,
    ),
    _mutant(
        "exception-looks-like-break",
        "a loop that a caught exception has ended counts as finished",
        loops,
        "_outcome",
        lambda *_arguments, **_offsets: Outcome.PROCESSED,
    ),
    _mutant(
        "caught-then-break",
        "a `break` counts as success although the loop has caught an exception",
        loops,
        "_outcome",
        trust_every_break,
    ),
    _mutant(
        "undecodable-is-done",
        "a record counts as processed as soon as its RecordDecodeError is raised",
        Member,
        "_prepare_next",
        Member._prepare,
    ),
    _mutant(
        "interrupted-decoding",
        "Ctrl-C in a serializer or an interceptor drops the batch",
        Member,
        "_decode",
        skip_interrupted_batch,
    ),
    _mutant(
        "early-abort-forgotten",
        "chosen offsets are committed after an abort that could not rewind the consumer",
        TransactionOffsets,
        "stage",
        miss_abort_with_chosen_offsets,
    ),
    _mutant(
        "cancelled-begin",
        "a transaction that is cancelled while it begins does not rewind the consumer",
        Producer,
        "_give_up_beginning",
        lambda *_arguments: None,
    ),
    _mutant(
        "start-forgotten",
        'each owner of a partition looks up "latest" again',
        GroupReading,
        "_save_starts",
        forget_starts,
    ),
)
