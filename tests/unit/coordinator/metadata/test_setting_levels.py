"""A topic setting's row names its feature level, and the cluster stores the setting only from that level."""

import json
from unittest.mock import patch

import pytest

from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.image.features import FEATURE_LEVELS, MAX_FEATURE_LEVEL, MIN_FEATURE_LEVEL
from streamkeep_common.settings.topic import TOPIC_ROWS
from streamkeep_coordinator.metadata import topic_settings
from streamkeep_coordinator.metadata.change import alter_topic_defaults, alter_topic_settings
from streamkeep_proto.v1 import coordinator_pb2 as api
from tests.support.release import LAST_FEATURE_LEVEL, LAST_VERSION
from tests.support.source import ROOT
from tests.unit.coordinator.metadata.test_defaults import Site

RELEASED_NAMES = json.loads((ROOT / "tests/compat" / LAST_VERSION / "names.json").read_text())
GATED_ROWS = [row for row in TOPIC_ROWS if row.feature_level > MIN_FEATURE_LEVEL]


def other_value(row):
    """Return a valid value that is not the default."""
    for text in ("on", "off", "1000", "4096", "0.25", *getattr(row.type, "words", ())):
        try:
            if row.type.format(row.type.parse(text)) != row.default:
                return text
        except ValueError:
            continue
    raise AssertionError(f"add a value that {row.name} accepts")


@pytest.mark.parametrize("row", TOPIC_ROWS, ids=lambda row: row.name)
def test_a_setting_has_a_level_that_only_servers_which_know_it_support(row):
    assert row.feature_level in (0, *FEATURE_LEVELS), "add the level to image/features.py"
    if f"topic setting {row.name}" in RELEASED_NAMES:
        assert row.feature_level <= LAST_FEATURE_LEVEL
    else:
        assert row.feature_level > LAST_FEATURE_LEVEL, f"{LAST_VERSION} could not load a topic that has it"


@pytest.mark.parametrize("row", GATED_ROWS, ids=lambda row: row.name)
def test_a_setting_is_refused_below_the_level_in_its_row(row):
    settings, site = {row.name: other_value(row)}, Site(row.feature_level - 1)
    refusal = f"setting {row.name} needs feature level {row.feature_level},"
    with pytest.raises(UnsupportedFeatureError, match=refusal):
        site.create("t", settings)
    site.create("t")
    request = api.AlterTopicSettingsRequest(topics=[api.AlterTopicSettings(name="t", set=settings)])
    with pytest.raises(UnsupportedFeatureError, match=refusal):
        site.commit(alter_topic_settings(site.image, request))


def set_defaults(site, **settings):
    site.commit(alter_topic_defaults(site.image, api.AlterTopicDefaultsRequest(set=settings)))
    return site.image.defaults.cluster


def test_a_new_setting_cannot_become_a_default_below_its_level():
    with patch.dict(topic_settings._NEWER_SETTINGS, timestamp_type=MAX_FEATURE_LEVEL + 1):
        with pytest.raises(UnsupportedFeatureError, match="setting timestamp_type needs feature level"):
            set_defaults(Site(MAX_FEATURE_LEVEL), timestamp_type="append")
        assert not set_defaults(Site(MAX_FEATURE_LEVEL), timestamp_type="create")
    with patch.dict(topic_settings._NEWER_SETTINGS, timestamp_type=MAX_FEATURE_LEVEL):
        assert set_defaults(Site(MAX_FEATURE_LEVEL), timestamp_type="append") == {"timestamp_type": "append"}
