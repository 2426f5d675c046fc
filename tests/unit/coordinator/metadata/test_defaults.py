"""Defaults lie beneath each topic's overrides, and never weaken state, a mirror or an upgraded topic."""

from dataclasses import replace

import pytest

from streamkeep._topics.dead_letters import TOPIC_SETTINGS as DEAD_LETTERS
from streamkeep.admin.settings import carried_settings, overrides_in
from streamkeep.streams.options import internal_topic
from streamkeep_common import errors
from streamkeep_common.image import MIN_FEATURE_LEVEL, SnapshotBuilder, apply, difference, to_records
from streamkeep_common.settings import TopicSettings
from streamkeep_common.waiting import AGE_LIMITS
from streamkeep_coordinator.metadata.change import alter_topic_defaults, alter_topic_settings
from streamkeep_coordinator.metadata.create import create_topics
from streamkeep_coordinator.metadata.defaults import NO_DEFAULTS, TopicDefaults
from streamkeep_coordinator.metadata.internal_topics import create_internal_topic
from streamkeep_coordinator.metadata.mirrors import alter_mirrors
from streamkeep_coordinator.metadata.rebuild import KEEP_EVERYTHING
from streamkeep_coordinator.metadata.tier_store import enable_tier
from streamkeep_coordinator.metadata.upgrade import raise_to_minimum
from streamkeep_coordinator.services.describe import named_topic_info
from streamkeep_proto.v1 import coordinator_pb2 as api
from streamkeep_proto.v1.metadata_pb2 import (
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
    FeatureLevelRecord,
    MetadataRecord,
)
from streamkeep_proto.v1.settings_pb2 import FROM_CLUSTER, FROM_COORDINATOR, FROM_DEFAULT, FROM_TOPIC
from tests.unit.coordinator.metadata.layout import Layout

WEAK = {
    "retention_ms": "1000",
    "retention_bytes": "1024",
    "cleanup_policy": "compact,delete",
    "delete_retention_ms": "0",
    "durability": "os",
    "min_insync_replicas": "1",
    "unclean_leader_election": "on",
    "max_batch_bytes": "1024",
    "timestamp_type": "append",
    "timestamp_before_max_ms": "1",
}
FLAGS = TopicDefaults(min_insync_replicas=1)


class Site(Layout):
    def __init__(self, level=MIN_FEATURE_LEVEL, flags=NO_DEFAULTS):
        super().__init__(0)
        self.flags = flags
        self.write(MetadataRecord(feature_level=FeatureLevelRecord(level=level)))
        for number in (1, 2, 3):
            self.register(number, max_feature_level=level)
            self.fence(number, fenced=False)

    def commit(self, decision):
        """Apply the decision, and check that a snapshot and the delta agree with the result."""
        before = self.image
        self.image, delta = apply(before, decision.records, before.index + 1)
        builder = SnapshotBuilder()
        builder.add(list(to_records(self.image)))
        assert builder.finish(self.image.index) == self.image
        assert sorted(delta.changed_settings) == sorted(difference(before, self.image).changed_settings)
        for outcome in getattr(decision.answer, "outcomes", ()):
            errors.raise_if_error(outcome.error)
        return decision.answer

    def create(self, name, settings=None, **more):
        topic = api.NewTopic(name=name, partitions=1, settings=settings, **more)
        request = api.CreateTopicsRequest(topics=[topic])
        self.commit(create_topics(self.image, request, chosen_ids=[b"i" * 16], defaults=self.flags))

    def create_offsets(self):
        name = "__consumer_offsets"
        self.commit(create_internal_topic(self.image, name=name, chosen_id=b"o" * 16, defaults=self.flags))

    def alter(self, name, **change):
        request = api.AlterTopicSettingsRequest(topics=[{"name": name, **change}])
        self.commit(alter_topic_settings(self.image, request, defaults=self.flags))

    def defaults(self, **change):
        request = api.AlterTopicDefaultsRequest(**change)
        return self.commit(alter_topic_defaults(self.image, request, defaults=self.flags))

    def enable_tier(self):
        self.commit(enable_tier(self.image, api.EnableTierRequest(url="s3://archive/prod")))

    def become(self, name, state, **more):
        topic = self.image.topic(name)
        known = {"topic_id": topic.topic_id, "expected_version": topic.mirror_version, "link": "link"}
        self.commit(
            alter_mirrors(self.image, api.AlterMirrorsRequest(changes=[known | more | {"state": state}]))
        )

    def info(self, name):
        return named_topic_info(self.image, name, in_detail=True)

    def told(self, name, setting):
        return next((each.value, each.source) for each in self.info(name).settings if each.name == setting)

    def values(self):
        return {each.name: TopicSettings.of(each.settings) for each in self.image.topics.values()}


def test_each_layer_shows_when_the_one_above_it_is_unset():
    site, name = Site(flags=FLAGS), "min_insync_replicas"
    site.create("t", {name: "4"})
    site.defaults(set={name: "3"})
    assert site.told("t", name) == ("4", FROM_TOPIC)
    site.alter("t", unset=[name])
    assert site.told("t", name) == ("3", FROM_CLUSTER)
    site.defaults(unset=[name])
    assert site.told("t", name) == ("1", FROM_COORDINATOR)
    assert site.told("t", "retention_ms") == ("604800000", FROM_DEFAULT)


def test_an_override_that_equals_the_default_outlasts_it():
    site = Site()
    site.defaults(set={"retention_ms": "1d"})
    site.create("t")
    site.alter("t", set={"retention_ms": "1d"})
    assert site.defaults(set={"retention_ms": "1h"}).changed_topics == 0


def test_resetting_a_topic_leaves_it_tiered_by_default():
    site = Site(flags=FLAGS)
    site.enable_tier()
    site.create("t")
    site.alter("t", unset=["tier", "min_insync_replicas"])
    assert (site.values()["t"].tier, site.values()["t"].min_insync_replicas) == ("on", 1)


def test_raising_the_level_or_changing_the_coordinators_settings_changes_no_existing_topic():
    site = Site(MIN_FEATURE_LEVEL - 1)
    site.create("early")
    site.create_offsets()
    site.flags = FLAGS
    site.enable_tier()
    before = site.values()
    site.commit(raise_to_minimum(site.image, defaults=FLAGS))
    assert site.values() == before
    site.create("new")
    assert site.told("new", "tier") == ("on", FROM_COORDINATOR)
    before, site.flags = site.values(), NO_DEFAULTS
    site.create("newest")
    assert site.values() == before | {"newest": TopicSettings.of({"tier": "on"})}


def test_defaults_never_weaken_state_but_can_tier_it():
    site = Site()
    site.enable_tier()
    site.create_offsets()
    for name in ("__schemas", "__connect", "app.about", "app.offsets", internal_topic("app", "sum", "state")):
        site.create(name, {"cleanup_policy": "compact"})
    site.create(internal_topic("app", "sum", "keyed"), {"cleanup_policy": "delete", "retention_ms": "-1"})
    site.create("jobs.dead", {"retention_ms": "-1"})
    site.create("rebuilt.sum.state", KEEP_EVERYTHING)
    before = site.values()
    assert site.defaults(set=WEAK).changed_topics == 0
    assert site.values() == before
    site.defaults(set={"tier": "on"})
    assert [name for name, each in site.values().items() if each.tier == "off"] == ["__consumer_offsets"]


def test_no_default_weakens_dead_letters_whoever_created_their_topic():
    site = Site()
    site.create("rejected", DEAD_LETTERS)
    site.create("of-release-0.2.0", {"retention_ms": "-1", "timestamp_after_max_ms": "-1"})
    site.create("of-an-operator.dead")
    assert site.defaults(set=WEAK | {"min_free_bytes": "1GiB"}).changed_topics == 0


@pytest.mark.parametrize("name", ["device.state", "sink.offsets", "letters.dead"])
@pytest.mark.parametrize(
    "own", [{}, {"retention_ms": "-1"}, *({"cleanup_policy": each} for each in ("delete", "compact"))]
)
@pytest.mark.parametrize("policy", ["delete", "none"])
def test_a_topic_that_is_named_like_state_keeps_what_the_defaults_keep(name, own, policy):
    site = Site()
    lasting = {"retention_ms": "-1", "delete_retention_ms": "30d", "min_compaction_lag_ms": "1d"}
    site.defaults(set=lasting | {"min_insync_replicas": "3", "cleanup_policy": policy})
    site.create(name, own)
    site.create("ordinary", own)
    assert site.values()[name] == site.values()["ordinary"]


def test_a_topic_that_deletes_by_age_is_not_taken_for_state():
    site = Site()
    site.create("device.state", {"cleanup_policy": "delete"})
    site.defaults(set={"retention_ms": "1d"})
    assert site.told("device.state", "retention_ms") == ("86400000", FROM_CLUSTER)


@pytest.mark.parametrize(("old", "new"), [(-1, 86_400_000), (86_400_000, -1)])
def test_changing_one_setting_changes_no_other(old, new):
    site = Site()
    site.defaults(set=WEAK)
    site.create("device.state", {"retention_ms": str(old)})
    before = site.values()["device.state"]
    site.alter("device.state", set={"retention_ms": str(new)})
    # Only an override can keep the cluster's delete_retention_ms away, and a limit that is set never waits.
    assert site.values()["device.state"] == replace(before, retention_ms=new, tombstones_wait=False)


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        ("min_insync_replicas", "2", "1"),
        ("timestamp_type", "create", "append"),
        ("timestamp_type", "append", "create"),
    ],
)
def test_fewer_copies_and_other_timestamps_are_risks(name, old, new):
    site = Site()
    site.defaults(set={name: old})
    site.create("t")
    assert [each.setting for each in site.defaults(set={name: new}).risks] == [name]


def test_a_topic_can_be_restored_with_configs_that_only_an_earlier_release_accepted():
    site, saved = Site(), {"settings": {"durability": "os"}, "kafka_configs": {"flush.ms": "1000"}}
    with pytest.raises(errors.InvalidSettingError):
        site.create("t", **saved)
    site.create("t", **saved, mirror={"state": TOPIC_MIRROR, "link": "restore"})
    site.become("t", TOPIC_WRITABLE, promotions=[{"partition": 0}])
    site.alter("t", set={"retention_ms": "1d"})
    assert site.values()["t"].durability == "os"


def test_a_mirror_has_its_sources_values_before_and_after_a_failover_and_a_failback():
    source, destination = Site(), Site()
    source.defaults(set={"segment_ms": "1h", "min_insync_replicas": "3"})
    source.create("t", {"max_batch_bytes": "2048"})
    carried = carried_settings(source.info("t"))
    assert carried == {"segment_ms": "3600000", "max_batch_bytes": "2048"}
    assert overrides_in(source.info("t")) == {"max_batch_bytes": "2048"}
    destination.defaults(set=WEAK)
    destination.create("t", carried, mirror={"state": TOPIC_MIRROR, "link": "link"})
    local = {"min_insync_replicas": "1", "unclean_leader_election": "on"}
    expected = {"t": TopicSettings.of(carried | local)}
    assert destination.values() == expected
    destination.become("t", TOPIC_PROMOTING)
    destination.become("t", TOPIC_WRITABLE, promotions=[{"partition": 0}])
    longest_waits = {name: "37d" if name == "retention_ms" else "31d" for name in WEAK.keys() & AGE_LIMITS}
    assert destination.values() == {"t": TopicSettings.of(carried | local | longest_waits)}
    destination.alter("t", unset=["retention_ms"])
    assert destination.told("t", "retention_ms") == ("1000", FROM_CLUSTER)
    before = source.values()
    source.become("t", TOPIC_FROZEN)
    source.become("t", TOPIC_MIRROR)
    assert source.values() == before


def test_a_dry_run_names_the_topics_at_risk_and_changes_nothing():
    site = Site()
    site.create("plain")
    site.create("table", {"cleanup_policy": "compact"})
    site.create("own", {"retention_ms": "30d"})
    answer = site.defaults(set={"retention_ms": "1d", "segment_ms": "1h"}, validate_only=True)
    assert [(each.setting, list(each.topics)) for each in answer.risks] == [("retention_ms", ["plain"])]
    assert (answer.changed_topics, site.image.defaults.cluster) == (3, {})
    assert not site.defaults(set={"retention_ms": "-1"}).risks
    assert [list(each.topics) for each in site.defaults(unset=["retention_ms"]).risks] == [["plain"]]


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"set": {"retention": "1d"}}, errors.UnknownSettingError),
        ({"unset": ["retention"]}, errors.UnknownSettingError),
        ({"set": {"retention_ms": "soon"}}, errors.InvalidSettingError),
        ({"set": {"retention_ms": "1d"}, "unset": ["retention_ms"]}, errors.InvalidRequestError),
        ({"set": {"tier": "on"}}, errors.InvalidSettingError),
        ({"set": {"durability": "os"}}, errors.InvalidSettingError),
    ],
)
def test_a_default_that_a_topic_could_not_be_given_is_refused(change, error):
    site = Site()
    site.create("flushed", kafka_configs={"flush.messages": "1"})
    with pytest.raises(error):
        site.defaults(**change)


LAG = "max_compaction_lag_ms"
CHANGELOG = internal_topic("app", "sum", "state")


def with_tables():
    site = Site()
    for name in ("table", CHANGELOG, "__connect"):
        site.create(name, {"cleanup_policy": "compact"})
    return site


def test_a_default_compaction_lag_covers_changelogs_and_names_them_as_a_risk():
    site = with_tables()
    (risk,) = site.defaults(set={LAG: "1s"}).risks
    assert (risk.setting, list(risk.topics)) == (LAG, [CHANGELOG])
    site.create("new.sum.state", {"cleanup_policy": "compact"})
    assert site.told(CHANGELOG, LAG) == site.told("new.sum.state", LAG) == ("1000", FROM_CLUSTER)
    assert site.told("__connect", LAG) == ("-1", FROM_DEFAULT)
    assert not site.defaults(set={LAG: "2s"}).risks
    site.defaults(unset=[LAG])
    assert site.image.defaults == Site().image.defaults


def test_a_compaction_lag_from_a_lower_feature_level_keeps_its_reach_until_it_is_set_again():
    site = with_tables()
    site.write(MetadataRecord(topic_default={"name": LAG, "value": "1000"}))  # as it was stored then
    site.defaults(set={"segment_ms": "1h"})
    assert [site.told(each, LAG)[0] for each in ("table", CHANGELOG)] == ["1000", "-1"]
    assert [list(each.topics) for each in site.defaults(set={LAG: "1s"}).risks] == [[CHANGELOG]]
    assert site.told(CHANGELOG, LAG) == ("1000", FROM_CLUSTER)
