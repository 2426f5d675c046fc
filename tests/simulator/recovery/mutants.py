"""Recoveries, deletions and full disks, broken on purpose."""

from contextlib import contextmanager
from unittest.mock import patch

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.replication import strays
from streamkeep_common.image import history
from streamkeep_common.image.edit import ImageEdit
from streamkeep_coordinator.services import metadata, session
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.recovery import full_disks, restores


def in_restores(seed):
    return look_with(restores.run_seed, seed)


def on_full_disks(seed):
    return look_with(full_disks.run_seed, seed)


@contextmanager
def accept_any_history():
    with patch.object(session, "check_history"), patch.object(metadata, "check_history"):
        yield


def compare_only_lengths():
    return patch.object(history, "_has_diverged", lambda *_: False)


def delete_all_strays():
    return patch.object(strays, "was_known_to_cluster", lambda *_: True)


def trust_the_recovered_isr():
    return patch.object(ImageEdit, "await_longest_logs")


def acknowledge_deletions_from_memory():
    def store_log_start(_self, log):
        if log.stored_start_offset < log.log_start_offset:
            log.stored_start_offset = log.log_start_offset
            log.owner.log_advanced()

    return patch.object(LogManager, "store_log_start", store_log_start)


def keep_no_reserve():
    rightly = LogManager.check_appendable
    return patch.object(LogManager, "check_appendable", lambda self, log, **_: rightly(self, log))


MUTANTS = (
    Mutant(
        "restore-unnoticed", "metadata may go back in time", accept_any_history, in_restores, first_seed=7
    ),
    Mutant(
        "restore-outgrown",
        "a restored log passes once it is long enough",
        compare_only_lengths,
        in_restores,
        first_seed=27,
    ),
    Mutant(
        "recovery-deletes",
        "a log that a recovery has lost is deleted",
        delete_all_strays,
        in_restores,
        first_seed=1,
    ),
    Mutant(
        "recovery-old-isr",
        "a recovery elects by an outdated ISR",
        trust_the_recovered_isr,
        in_restores,
        first_seed=1,
    ),
    Mutant(
        "deletion-in-memory",
        "DeleteRecords is acknowledged before it is durable",
        acknowledge_deletions_from_memory,
        in_restores,
    ),
    Mutant("no-reserve", "a full disk refuses the state of groups", keep_no_reserve, on_full_disks),
)
