"""Backup and restore, broken on purpose."""

from contextlib import contextmanager
from functools import partial
from unittest.mock import AsyncMock, patch

from streamkeep.backup import plans, restoring, tiers
from streamkeep.mirror.logs.appending import Appender
from streamkeep.mirror.operations import truncation
from streamkeep_broker.tier import planning, uploader
from streamkeep_coordinator.metadata import holds, mirrors
from tests.simulator.backups import tiered_mirrors
from tests.simulator.backups.story import run_seed
from tests.simulator.mutant import Mutant, look_with


def take_no_lease():
    return patch.object(tiers, "lease", AsyncMock())


def forget_origin_ids():
    rightly = plans.new_topic

    def new_topic(*arguments, **options):
        topic = rightly(*arguments, **options)
        topic.mirror.ClearField("origin_id")
        return topic

    return patch.object(plans, "new_topic", new_topic)


def reuse_offsets():
    rightly = restoring._Restore.promote
    return patch.object(restoring._Restore, "promote", lambda self, topics, _skip: rightly(self, topics, 0))


def keep_retention():
    return patch.object(plans, "held_retention", lambda backup, source: None)


def end_holds_at_any_change():
    return patch.object(holds, "ends_hold", lambda change, overrides: True)


def leave_transactions_open():
    return patch.object(Appender, "abort_open_transactions", AsyncMock())


@contextmanager
def upload_past_the_point():
    def upload_limit(log):
        return log.last_stable_offset

    with (
        patch.object(planning, "upload_limit", upload_limit),
        patch.object(uploader, "upload_limit", upload_limit),
    ):
        yield


def keep_pointers_at_a_cut():
    return patch.object(mirrors, "cut_pointers", lambda *_: ())


def cut_inside_transactions():
    return patch.object(truncation, "is_tiered", lambda _topic: False)


_OF_MIRRORS = tuple(
    Mutant(name, mistake, break_it, lambda seed: look_with(tiered_mirrors.run_seed, seed))
    for name, mistake, break_it in (
        ("mirror-uploads-ahead", "a mirror uploads past its restore point", upload_past_the_point),
        ("mirror-pointer-kept", "a cut leaves the void records in the tier", keep_pointers_at_a_cut),
        (
            "mirror-tier-divided",
            "a failback cuts a tiered topic inside a transaction",
            cut_inside_transactions,
        ),
    )
)

MUTANTS = _OF_MIRRORS + tuple(
    Mutant(name, mistake, break_it, lambda seed: look_with(partial(run_seed, has_bad_bucket=False), seed))
    for name, mistake, break_it in (
        ("backup-no-lease", "a backup lets records be deleted before they are uploaded", take_no_lease),
        ("restore-new-origin", "a restored topic gets a new origin id", forget_origin_ids),
        ("restore-no-skip", "a restore reuses the offsets of lost records", reuse_offsets),
        ("restore-retains", "retention deletes what a restore has brought back", keep_retention),
        ("hold-ends-at-apply", "`topic apply` ends a restore's hold", end_holds_at_any_change),
        ("restore-left-open", "a restore leaves the point's transactions open", leave_transactions_open),
    )
)
