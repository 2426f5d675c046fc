"""Only an explicit decision ends a hold on deletion. `Site` checks each step against a snapshot."""

import pytest

from streamkeep.backup.plans import held_limits
from streamkeep_common.errors import InternalTopicError, InvalidRequestError
from streamkeep_common.holds import settings_in_force
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_coordinator.metadata.health import HealthCounter
from streamkeep_proto.v1.metadata_pb2 import (
    HOLD_RECOVERY,
    HOLD_RESTORE,
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_WRITABLE,
    MetadataRecord,
)
from tests.unit.coordinator.metadata.test_defaults import Site

LIMITS = {"retention_ms": 1000, "retention_bytes": 2000}


def restored():
    site = Site()
    site.create("t", KEEP_EVERYTHING, mirror={"state": TOPIC_MIRROR, "link": "link"})
    site.become("t", TOPIC_WRITABLE, promotions=[{}], held_retention=LIMITS)
    return site


@pytest.mark.parametrize(
    ("change", "ends"),
    [
        ({"set": {"retention_ms": "1h"}}, True),
        ({"set": {"retention_bytes": "1MiB"}}, True),
        ({"unset": ["retention_ms"]}, True),
        ({"deletion_hold": {}}, True),
        ({"set": {"retention_ms": "1h"}, "keeps_hold": True}, False),
        ({"set": {"retention_ms": "1h"}, "mirror_version": 2}, False),
        ({"set": {"cleanup_policy": "compact,delete", "segment_ms": "1h"}}, False),
    ],
)
def test_only_an_explicit_change_of_retention_ends_a_hold(change, ends):
    site = restored()
    site.alter("t", **change)
    assert (site.image.topic("t").hold is None) == ends
    assert HealthCounter().of(site.image).held == (not ends)


def test_a_hold_outlasts_new_defaults_and_a_round_trip_between_clusters():
    site = restored()
    site.alter("t", unset=["retention_ms"], keeps_hold=True)
    site.defaults(set={"retention_ms": "1s"})
    site.become("t", TOPIC_FROZEN)
    site.become("t", TOPIC_MIRROR)
    site.become("t", TOPIC_WRITABLE, promotions=[{}])
    assert settings_in_force(site.image.topic("t")).retention_ms == -1
    assert held_limits(site.info("t")) == {"retention_bytes": "2000"}


def test_a_recovery_holds_all_but_internal_state_and_keeps_the_limits_of_a_restore():
    site = restored()
    site.create_offsets()
    site.create("table", {"cleanup_policy": "compact"})
    site.write(MetadataRecord(deletion_hold={"hold": {"cause": HOLD_RECOVERY}}))
    site.create("later")
    causes = {each.name: each.hold.cause for each in site.image.topics.values() if each.hold}
    assert causes == {"t": HOLD_RECOVERY, "table": HOLD_RECOVERY}
    assert site.image.topic("t").hold.retention.retention_ms == 1000


def test_an_invalid_hold_is_refused():
    site = restored()
    site.create_offsets()
    for hold in ({"cause": 99}, {"cause": HOLD_RESTORE, "retention": {"retention_ms": -2}}):
        with pytest.raises(InvalidRequestError):
            site.alter("t", deletion_hold=hold)
    with pytest.raises(InternalTopicError):
        site.alter("__consumer_offsets", deletion_hold={"cause": HOLD_RECOVERY})
