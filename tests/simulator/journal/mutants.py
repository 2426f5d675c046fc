"""Mistakes in the journal, each of which breaks one of its rules."""

import asyncio
from functools import partial
from unittest.mock import patch

from streamkeep_broker.log.directories import log_opener
from streamkeep_broker.log.directories.journal_setup import JournalSetup
from streamkeep_broker.log.directories.journal_writer import Journal
from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.journal import format as journal_format
from streamkeep_broker.log.journal import replay, ring
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.seams.claimed_disk import ClaimedDisk
from tests.simulator.journal import accidents, crashes, damage
from tests.simulator.mutant import Mutant, StumbledError
from tests.simulator.simulation import run_simulation
from tests.simulator.violation import InvariantError


def broken_promise(run):
    try:
        run()
    except InvariantError as error:
        return str(error)
    except Exception as error:
        raise StumbledError(repr(error)) from error
    return ""


def in_power_cuts(seed):
    return broken_promise(partial(crashes.run_seed, seed, every=11))


def after_damage(seed):
    return broken_promise(
        lambda: [run_simulation(seed, partial(damage.lose, loss=loss)) for loss in damage.LOSSES]
    )


def in_scene(scene, **options):
    return lambda seed: broken_promise(lambda: run_simulation(seed, partial(scene, **options)))


def trust_the_path():
    return patch.object(ClaimedDisk, "check", lambda *_: None)


def check_only_before_writes():
    return patch.object(OpenDirectory, "check_claim", lambda _: asyncio.sleep(0))


def trust_the_marker():
    rightly = JournalSetup.replay

    async def skip_if_clean(setup, log_dir):
        return {} if log_dir.claim.was_stopped_cleanly else await rightly(setup, log_dir)

    return patch.object(JournalSetup, "replay", skip_if_clean)


def trust_the_page_cache():
    return patch.object(log_opener, "drop_unsealed_pages", lambda *_: None)


def retire_without_syncing():
    return patch.object(Journal, "_sync_segments", lambda *_: asyncio.sleep(0))


def trust_any_entry():
    return patch.object(journal_format, "crc32c", lambda *_: 0)


def call_journaled_records_synced():
    rightly = PartitionLog.journaled

    def journaled(log, end_offset):
        log.synced_end_offset = max(log.synced_end_offset, end_offset)
        rightly(log, end_offset)

    return patch.object(PartitionLog, "journaled", journaled)


def journal_new_files():
    return patch.object(PartitionLog, "_has_only_records", lambda log: True)


def free_entries_without_syncing():
    async def checkpoint(journal):
        head = journal._ring.tail
        await journal._write_header(head)
        journal._ring.head = head

    return patch.object(Journal, "_checkpoint", checkpoint)


def never_forget():
    return patch.object(Journal, "_write_forgets", Journal._sync_segments)


def truncate_after_replay():
    rightly = replay._write_runs

    def write_runs(disk, segment, runs):
        rightly(disk, segment, runs)
        file = disk.open(segment)
        file.truncate(runs[-1].position + len(runs[-1].data))
        file.close()

    return patch.object(replay, "_write_runs", write_runs)


def keep_the_floor():
    rightly = replay.Replayed
    return patch.object(replay, "Replayed", lambda floors, *rest: rightly({}, *rest))


def call_any_damage_torn():
    return patch.object(ring, "is_torn_tail", lambda *_: True)


MUTANTS = (
    Mutant("journal-unchecked", "a torn entry is replayed", trust_any_entry, in_power_cuts, first_seed=2),
    Mutant(
        "journal-is-sync",
        "an entry counts as a sync of the segment",
        call_journaled_records_synced,
        in_power_cuts,
    ),
    Mutant("journal-new-file", "an entry stands in for a new file", journal_new_files, in_power_cuts),
    Mutant(
        "journal-early-head",
        "entries are freed before their segments are synced",
        free_entries_without_syncing,
        in_power_cuts,
    ),
    Mutant("journal-no-forget", "truncated records are replayed", never_forget, in_power_cuts),
    Mutant(
        "journal-truncates",
        "replay cuts off what a later sync made durable",
        truncate_after_replay,
        in_scene(accidents.a_sync_follows_the_last_entry),
    ),
    Mutant(
        "journal-no-floor", "records that cannot be replayed are not missed", keep_the_floor, after_damage
    ),
    Mutant("journal-all-torn", "a decayed entry passes for a torn one", call_any_damage_torn, after_damage),
    Mutant(
        "journal-early-retirement",
        "a full disk's journal is removed before its segments are synced",
        retire_without_syncing,
        in_scene(accidents.the_journal_finds_no_room),
    ),
    Mutant(
        "disk-path-trusted",
        "a broker writes to whatever is at its directory's path",
        trust_the_path,
        in_scene(accidents.the_volume_is_mounted_late),
    ),
    Mutant(
        "disk-path-unwatched",
        "open files keep taking records in a directory that is gone",
        check_only_before_writes,
        in_scene(accidents.the_directory_vanishes, vanish=accidents.unmount),
    ),
    Mutant(
        "disk-marker-trusted",
        "a clean-shutdown marker hides the journal",
        trust_the_marker,
        in_scene(accidents.a_false_marker_is_left),
    ),
    Mutant(
        "disk-cache-trusted",
        "recovery believes pages that never reached the disk",
        trust_the_page_cache,
        in_scene(accidents.a_flush_fails_before_a_restart),
    ),
)
