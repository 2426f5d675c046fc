"""Tiered storage, broken on purpose. Each mutant is shown the scene that is about its rule."""

from contextlib import ExitStack, contextmanager
from functools import partial
from unittest.mock import AsyncMock, patch

from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.replication import partitions, replica_logs
from streamkeep_broker.replication.pushing import followed, push_stream
from streamkeep_broker.services import fetch
from streamkeep_broker.tier import (
    adoption,
    audit,
    elections,
    partition_tier,
    planning,
    state,
    store,
    sweeper,
    tiers,
    uploader,
)
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.store import Store
from streamkeep_common.settings import TopicSettings
from streamkeep_common.tier import names
from streamkeep_coordinator.metadata import deletion, mirrors, tier_pointers, tier_store
from streamkeep_coordinator.storage import force
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.tiers import accidents, scenes


@contextmanager
def _all(*patches):
    with ExitStack() as stack:
        for each in patches:
            stack.enter_context(each)
        yield


def trust_any_bucket():
    rightly = Store._note
    return _all(
        patch.object(Store, "confirm_marker", AsyncMock()),
        patch.object(
            Store,
            "_note",
            lambda self, url, marker, problem: rightly(self, url, marker, "" if marker else problem),
        ),
    )


def shorten_the_folder():
    def short(topic, topic_id):
        return f"{topic}-{topic_id[:8].hex()}"

    return _all(
        patch.object(names, "topic_folder_name", short), patch.object(deletion, "topic_folder_name", short)
    )


def leave_the_end_behind():
    def raise_start(pointer, offset):
        pointer.start_offset = pointer.released_offset = offset

    return patch.object(tier_pointers, "raise_start", raise_start)


def leak_the_local_start():
    return patch.object(PartitionLog, "start_offset", property(lambda self: self.log_start_offset))


def release_what_is_sealed():
    return patch.object(
        PartitionTier,
        "_release",
        lambda self, end_offset: self.log.adopt_log_start(self.log.segments[-1].base_offset),
    )


def _unlimited(**attributes):
    rightly = PartitionTier.limit_log

    def limit_log(self):
        rightly(self)
        for name, value in attributes.items():
            setattr(self.log, name, value)

    return patch.object(PartitionTier, "limit_log", limit_log)


def retain_by_the_log():
    return _unlimited(keeps_segments=False)


def compact_ahead():
    return _unlimited(backed_up_offset=None)


def blame_the_replica():
    def blaming(partition, error):
        partition.on_damaged(partition)
        return error

    return patch.object(fetch, "read_failure", blaming)


def mistake_a_forgotten_epoch():
    def contradicts(log, pointer):
        is_empty = log.log_start_offset == log.log_end_offset == pointer.end_offset
        return not is_empty and log.leader_epochs.at(pointer.end_offset - 1) != pointer.last_epoch

    return patch.object(elections, "contradicts", contradicts)


def let_the_log_win():
    return patch.object(elections, "contradicts", lambda log, pointer: False)


def forget_markers():
    return patch.object(elections, "lost_markers", lambda log, pointer: [])


def send_no_snapshot():
    async def without(log, end, offset):
        return end

    return patch.object(followed, "_with_snapshot", without)


def sweep_beside_a_clone():
    return patch.object(sweeper, "foreign_manifest", lambda names, history: None)


def empty_a_clones_folder():
    return patch.object(sweeper, "written_after", lambda names, time_ms: None)


def sweep_at_once():
    return patch.object(sweeper, "oldest_needed", lambda history, cutoff_ms: history[0].name)


def adopt_nothing():
    async def nothing(tier, store, cuts):
        return None

    return patch.object(adoption, "newest", nothing)


def overlook_followers():
    return patch.object(PartitionTier, "on_all_disks_from", property(lambda self: self.log.log_start_offset))


def admit_gaps():
    return patch.object(PartitionTier, "would_leave_gap", lambda self, local_start: False)


def give_up_unlisted_records():
    return patch.object(uploader, "_allows", lambda asked, gone: True)


def take_every_gap_for_a_deletion():
    return patch.object(adoption, "were_deleted", AsyncMock(return_value=True))


def use_the_bucket_unasked():
    return _all(*(patch.object(each, "is_held", lambda _: False) for each in (store, state, tier_pointers)))


def write_before_adopting():
    return patch.object(PartitionTier, "check_may_write", lambda self: None)


def stay_in_the_folder():
    return patch.object(tier_store, "choose", lambda record, choice, **_: setattr(record, "choice", choice))


def write_no_note():
    return patch.object(tiers, "_due_note", lambda tier, image: None)


def check_no_object():
    return patch.object(audit.Auditor, "_exists", AsyncMock(return_value=True))


def upload_a_whole_mirror():
    return patch.object(planning, "upload_limit", lambda log: log.last_stable_offset)


def keep_the_pointer_at_a_cut():
    return patch.object(mirrors, "cut_pointers", lambda topic, cuts: ())


def ignore_leases():
    return _all(
        *(
            patch.object(each, "is_leased", lambda store, now_ms: False)
            for each in (partition_tier, tier_pointers)
        )
    )


def follow_any_leaders_start():
    return patch.object(tier_pointers, "_sets_exact_start", lambda before, change: False)


def spread_the_gap():
    return patch.object(push_stream, "spare_gap", lambda end, *_, **__: end)


def recover_without_a_hold():
    rightly = force._safeguards
    return patch.object(
        force,
        "_safeguards",
        lambda planned: [it for it in rightly(planned) if not it.HasField("deletion_hold")],
    )


def open_logs_without_their_hold():
    return patch.object(replica_logs, "settings_in_force", lambda topic: TopicSettings.of(topic.settings))


def compact_under_a_hold():
    return patch.object(partitions, "stops_compaction", lambda hold: False)


def _mutant(name, mistake, break_it, scene):
    return Mutant(name, mistake, break_it, partial(look_with, partial(scenes.play, scene)))


MUTANTS = (
    _mutant(
        "tier-no-marker",
        "a broker uploads without having read the marker",
        trust_any_bucket,
        scenes.a_broker_with_another_bucket_uploads_nothing,
    ),
    _mutant(
        "tier-short-folder",
        "a folder has half of the topic id",
        shorten_the_folder,
        scenes.a_recreated_topic_outlives_its_predecessor,
    ),
    _mutant(
        "tier-start-past-end",
        "a pointer's start passes its end",
        leave_the_end_behind,
        scenes.deletions_need_no_bucket_and_leave_it_later,
    ),
    _mutant(
        "tier-local-start-leaks",
        "clients are told the local start",
        leak_the_local_start,
        scenes.readers_wait_out_an_outage,
    ),
    _mutant(
        "tier-early-release",
        "segments go before a pointer covers them",
        release_what_is_sealed,
        scenes.readers_wait_out_an_outage,
    ),
    _mutant(
        "tier-log-retains",
        "the log applies retention without the pointer",
        retain_by_the_log,
        scenes.a_backups_lease_keeps_every_record,
    ),
    _mutant(
        "tier-replica-blamed",
        "a damaged object marks the replica",
        blame_the_replica,
        scenes.damage_is_named_and_blames_no_replica,
    ),
    _mutant(
        "tier-forgotten-epoch",
        "a log that starts at the tier's end is discarded",
        mistake_a_forgotten_epoch,
        scenes.a_replaced_broker_leads_from_the_end_of_the_tier,
    ),
    _mutant(
        "tier-no-snapshot",
        "an empty follower gets no producer state",
        send_no_snapshot,
        scenes.a_replaced_broker_leads_from_the_end_of_the_tier,
    ),
    _mutant(
        "tier-log-wins",
        "a short log overwrites uploaded offsets",
        let_the_log_win,
        scenes.the_tier_wins_an_unclean_election,
    ),
    _mutant(
        "tier-lost-marker",
        "an uploaded transaction stays open",
        forget_markers,
        scenes.the_tier_wins_an_unclean_election,
    ),
    _mutant(
        "tier-clone-swept",
        "the sweep deletes a clone's objects",
        sweep_beside_a_clone,
        scenes.nothing_is_deleted_beside_a_clone,
    ),
    _mutant(
        "tier-clone-emptied",
        "a folder that a clone still uses is emptied",
        empty_a_clones_folder,
        scenes.nothing_is_deleted_beside_a_clone,
    ),
    _mutant(
        "tier-no-delay",
        "the sweep breaks young backups",
        sweep_at_once,
        scenes.deletions_need_no_bucket_and_leave_it_later,
    ),
    _mutant(
        "tier-no-adoption",
        "an outdated pointer survives a forced recovery",
        adopt_nothing,
        accidents.a_recovered_cluster_waits_and_then_adopts_the_newest_manifest,
    ),
    _mutant(
        "tier-only-leaders-start",
        "an ignored bucket takes with it what only followers have released",
        overlook_followers,
        accidents.what_only_followers_released_is_kept_when_the_bucket_is_ignored,
    ),
    _mutant(
        "tier-emptied-early",
        "a repair empties the pointer although followers lack the start of the leader's log",
        overlook_followers,
        accidents.what_only_the_leader_has_survives_an_election_after_a_repair,
    ),
    _mutant(
        "tier-late-follower",
        "a follower rejoins without records that the bucket lacks too",
        admit_gaps,
        accidents.a_follower_that_missed_the_choice_copies_what_the_bucket_lacks,
    ),
    _mutant(
        "tier-settled-early",
        "a recovered partition gets an empty pointer although followers lack the start of the leader's log",
        overlook_followers,
        accidents.what_only_the_leader_has_survives_a_rebuild_that_has_lost_the_bucket,
    ),
    _mutant(
        "tier-empty-follows",
        "a recovered, empty pointer takes the start of a replica that lacks records",
        follow_any_leaders_start,
        accidents.an_unheard_replica_that_is_elected_over_an_empty_pointer_deletes_nothing,
    ),
    _mutant(
        "tier-empty-mirror",
        "a mirror's empty pointer takes the start of a replica that lacks records",
        follow_any_leaders_start,
        accidents.a_mirrors_replica_that_is_elected_over_an_empty_pointer_deletes_nothing,
    ),
    _mutant(
        "tier-gap-spreads",
        "a leader empties the followers that have what it lacks",
        spread_the_gap,
        accidents.a_leader_with_a_gap_does_not_empty_the_followers_that_can_fill_it,
    ),
    _mutant(
        "hold-not-set",
        "a forced recovery applies outdated settings",
        recover_without_a_hold,
        accidents.outdated_settings_delete_nothing_until_the_hold_ends,
    ),
    _mutant(
        "hold-not-obeyed",
        "a broker that starts overlooks the hold on deletion",
        open_logs_without_their_hold,
        accidents.outdated_settings_delete_nothing_until_the_hold_ends,
    ),
    _mutant(
        "hold-compacts",
        "an outdated cleanup policy compacts a held topic",
        compact_under_a_hold,
        accidents.outdated_settings_delete_nothing_until_the_hold_ends,
    ),
    _mutant(
        "tier-unlisted-loss",
        "a new leader gives up more of a lost bucket than was listed",
        give_up_unlisted_records,
        accidents.a_new_leader_gives_up_no_more_of_a_lost_bucket_than_was_listed,
    ),
    _mutant(
        "tier-lost-as-deleted",
        "records whose manifest is lost count as deleted",
        take_every_gap_for_a_deletion,
        accidents.records_whose_manifest_is_lost_do_not_count_as_deleted_after_a_rebuild,
    ),
    _mutant(
        "tier-not-held",
        "a recovered cluster uses its bucket unasked",
        use_the_bucket_unasked,
        accidents.a_recovered_cluster_waits_and_then_adopts_the_newest_manifest,
    ),
    _mutant(
        "tier-early-write",
        "a leader takes records before it has looked in the bucket",
        write_before_adopting,
        accidents.restored_disks_lose_no_acknowledged_record_when_the_bucket_is_adopted,
    ),
    _mutant(
        "tier-same-folder",
        "a cluster that ignores its bucket stays in the old folder",
        stay_in_the_folder,
        accidents.restored_disks_that_ignore_the_bucket_undo_a_deletion_and_leave_its_folder_alone,
    ),
    _mutant(
        "tier-no-note",
        "a log does not record that it continues in a bucket",
        write_no_note,
        accidents.a_rebuild_knows_the_bucket_from_the_logs_and_a_queue_keeps_its_jobs,
    ),
    _mutant(
        "tier-unchecked",
        "nobody checks that the objects exist",
        check_no_object,
        accidents.a_lost_object_is_noticed_and_its_records_stay_on_disk_until_it_is_uploaded_again,
    ),
    _mutant(
        "tier-compacts-ahead",
        "compaction passes the tier's end",
        compact_ahead,
        scenes.compaction_waits_for_the_upload,
    ),
    _mutant(
        "tier-mirror-ahead",
        "a mirror uploads above its link's limit",
        upload_a_whole_mirror,
        scenes.a_mirror_uploads_only_below_its_limit,
    ),
    _mutant(
        "tier-cut-ignored",
        "a cut leaves the pointer alone",
        keep_the_pointer_at_a_cut,
        scenes.a_cut_takes_records_out_of_the_tier,
    ),
    _mutant(
        "tier-lease-ignored",
        "records are deleted during a backup",
        ignore_leases,
        scenes.a_backups_lease_keeps_every_record,
    ),
)
