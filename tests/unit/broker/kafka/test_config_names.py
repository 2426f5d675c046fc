"""Topic settings under Kafka's names and values."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep_broker.kafka.configs import (
    IGNORED_CONFIGS,
    SettingChanges,
    check_stays_tiered,
    describe_topic,
    setting_changes,
)
from streamkeep_broker.kafka.wire.configs import ConfigOperation, IncrementalConfig
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError, UnknownSettingError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.model import Defaults
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.kafka_names import MAX_LONG, TOPIC_CONFIGS


def change(name, value, operation=ConfigOperation.SET, current=None):
    config = IncrementalConfig(name=name, value=value, config_operation=operation)
    return setting_changes([config], TopicImage(b"", "t", settings=current or {}))


def shown(name, settings, replication_factor=3, given=None):
    topic = TopicImage(b"", "t", overrides=settings, kafka_configs=given or {})
    return {each.name: each.value for each in describe_topic(ClusterImage(), topic, replication_factor)}[name]


def test_every_topic_setting_has_exactly_one_kafka_name():
    assert sorted(row.setting for row in TOPIC_CONFIGS.values()) == sorted(TOPIC_SETTINGS.defaults())
    assert not TOPIC_CONFIGS.keys() & set(IGNORED_CONFIGS)


def test_a_described_topic_can_be_created_again_with_the_same_settings():
    described = describe_topic(ClusterImage(), TopicImage(b"", "t"), 3)
    configs = [IncrementalConfig(name=each.name, value=each.value) for each in described]

    assert setting_changes(configs, None).set == TOPIC_SETTINGS.defaults()


@pytest.mark.parametrize(
    ("name", "value", "stored", "described"),
    [
        ("retention.ms", "-1", "-1", "-1"),
        ("retention.ms", " 1000 ", "1000", "1000"),
        ("retention.ms", str(MAX_LONG), str(2**53), str(MAX_LONG)),
        ("retention.ms", "+" + "0" * 30 + "5", "5", "5"),
        ("min.cleanable.dirty.ratio", "0.5d", "0.5", "0.5"),
        ("min.cleanable.dirty.ratio", "0x1p-2", "0.25", "0.25"),
        ("min.cleanable.dirty.ratio", "-0.0", "0", "0.0"),
        ("retention.bytes", "-5", "-1", "-1"),
        ("delete.retention.ms", str(MAX_LONG), str(2**53), str(MAX_LONG)),
        ("max.compaction.lag.ms", str(MAX_LONG), "-1", str(MAX_LONG)),
        ("message.timestamp.after.max.ms", str(MAX_LONG), "-1", str(MAX_LONG)),
        ("message.timestamp.type", "LogAppendTime", "append", "LogAppendTime"),
        ("unclean.leader.election.enable", "TRUE", "on", "true"),
        ("cleanup.policy", "delete, compact", "compact,delete", "compact,delete"),
        ("cleanup.policy", "", "none", ""),
        ("min.cleanable.dirty.ratio", "1e-2", "0.01", "0.01"),
        ("min.cleanable.dirty.ratio", "0", "0", "0.0"),
        ("max.message.bytes", str(2**31 - 1), str(8 * 2**20), str(8 * 2**20)),
        ("segment.bytes", "100", "4096", "4096"),
        ("index.interval.bytes", "0", "1", "1"),
        ("streamkeep.durability", "os", "os", "os"),
    ],
)
def test_values_are_translated_in_both_directions(name, value, stored, described):
    settings = change(name, value).set

    assert list(settings.values()) == [stored]
    assert shown(name, settings) == described
    assert shown(name, settings, given=change(name, value).configs) == value.strip()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("retention.ms", "7d"),
        ("retention.ms", "-2"),
        ("retention.ms", ""),
        ("retention.ms", None),
        ("retention.ms", str(MAX_LONG + 1)),
        ("retention.bytes", str(-MAX_LONG - 2)),
        ("segment.bytes", str(2**31)),
        ("max.message.bytes", str(2**31)),
        ("min.insync.replicas", str(2**31)),
        ("max.compaction.lag.ms", "-1"),
        ("message.timestamp.after.max.ms", "-1"),
        ("min.cleanable.dirty.ratio", "0.1_0"),
        ("min.cleanable.dirty.ratio", "1.00000001"),
        ("min.cleanable.dirty.ratio", "0x1p9999"),
        ("segment.ms", "0"),
        ("segment.bytes", "-1"),
        ("min.insync.replicas", "0"),
        ("min.cleanable.dirty.ratio", "1.5"),
        ("min.cleanable.dirty.ratio", "nan"),
        ("message.timestamp.type", "append"),
        ("unclean.leader.election.enable", "on"),
        ("cleanup.policy", "none"),
        ("remote.storage.enable", "yes"),
        ("compression.type", "nonsense"),
        ("compression.gzip.level", "0"),
        ("flush.ms", "-1"),
        ("segment.index.bytes", str(2**31)),
        ("preallocate", "yes"),
        ("message.timestamp.difference.max.ms", "-1"),
        ("remote.log.copy.disable", "true"),
        ("remote.log.delete.on.disable", "true"),
        ("leader.replication.throttled.replicas", "1"),
    ],
)
def test_an_invalid_value_is_refused_under_kafkas_name(name, value):
    with pytest.raises(InvalidSettingError, match=name):
        change(name, value)


@given(st.sampled_from(sorted(TOPIC_CONFIGS)), st.text() | st.integers().map(str) | st.floats().map(str))
def test_any_value_is_refused_or_becomes_a_valid_setting(name, value):
    try:
        settings = change(name, value).set
    except InvalidSettingError:
        return
    assert TOPIC_SETTINGS.validate(settings) == settings
    assert change(name, shown(name, settings)).set == settings


def test_the_default_minimum_of_in_sync_replicas_never_exceeds_the_replication_factor():
    assert [shown("min.insync.replicas", {}, replicas) for replicas in (1, 2, 3)] == ["1", "2", "2"]


@pytest.mark.parametrize("name", ["retention_ms", "retention.hours", ""])
def test_a_name_that_kafka_does_not_know_is_refused(name):
    with pytest.raises(UnknownSettingError):
        change(name, "1")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("compression.type", "zstd"),
        ("compression.gzip.level", "+05"),
        ("flush.ms", "0" * 30),
        ("internal.segment.bytes", "1024"),
        ("message.timestamp.difference.max.ms", str(MAX_LONG)),
    ],
)
def test_configs_without_a_counterpart_are_reported_as_ignored(name, value):
    changes = change(name, value)

    assert (changes.set, changes.unset, changes.ignored) == ({}, [], [name])


def test_deleting_an_unknown_config_changes_nothing():
    assert change("retention.hours", None, ConfigOperation.DELETE) == SettingChanges()


def test_the_least_compaction_lag_must_not_exceed_the_greatest():
    assert change("min.compaction.lag.ms", "5", current={"max_compaction_lag_ms": "5"}).set
    with pytest.raises(InvalidSettingError, match="must not exceed"):
        change("min.compaction.lag.ms", "6", current={"max_compaction_lag_ms": "5"})
    with pytest.raises(InvalidSettingError, match="must not exceed"):
        change("max.compaction.lag.ms", "5", current={"min_compaction_lag_ms": "6"})


def test_only_lists_can_be_appended_to_and_subtracted_from():
    both = change("cleanup.policy", "compact", ConfigOperation.APPEND).set

    assert both == {"cleanup_policy": "compact,delete"}
    assert change("cleanup.policy", "delete", ConfigOperation.SUBTRACT, both).set == {
        "cleanup_policy": "compact"
    }
    with pytest.raises(InvalidSettingError, match="not a list"):
        change("retention.ms", "1", ConfigOperation.APPEND)


def test_a_repeated_name_or_an_unknown_operation_is_an_invalid_request():
    with pytest.raises(InvalidRequestError, match="more than once"):
        setting_changes([IncrementalConfig(name="retention.ms", value="1")] * 2, None)
    with pytest.raises(InvalidRequestError, match="operation 9"):
        change("retention.ms", "1", 9)


def test_a_request_turns_tiering_off_only_if_it_says_so():
    tiered = TopicImage(b"", "t", settings={"tier": "on"}, overrides={"tier": "on"})
    check_stays_tiered(ClusterImage(), tiered, change("remote.storage.enable", "false"))
    replacing = change("retention.ms", "1")
    check_stays_tiered(ClusterImage(), tiered, replacing)
    replacing.unset_others(tiered)
    for reset in (replacing, change("remote.storage.enable", None, ConfigOperation.DELETE)):
        check_stays_tiered(ClusterImage(defaults=Defaults({"tier": "on"})), tiered, reset)
        with pytest.raises(InvalidSettingError, match="would stop the uploads"):
            check_stays_tiered(ClusterImage(), tiered, reset)
