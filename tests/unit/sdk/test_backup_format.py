"""A backup's own object is untrusted, and a manifest must match the restore point."""

import pytest

from streamkeep.backup import pieces, plans, stored
from streamkeep_common.settings import TopicSettings
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint
from streamkeep_proto.v1.tier_pb2 import TierManifest

MANIFEST = f"1-{'a' * 16}-{'0' * 16}-0.manifest"
DAY_MS = 86_400_000


def backup_with(*, cluster="c", topic="t", manifest=MANIFEST, end=5, version=1, topic_id=bytes(16), copies=1):
    backup = StoredBackup(version=version, point={"cluster_id": cluster})
    for _ in range(copies):
        backup.point.topics.add(topic=topic, topic_id=topic_id, partitions=[{"end_offset": end}])
        backup.topics.add(origin_id=bytes(16), pointers=[{"manifest": manifest}])
    return backup


def test_every_changed_or_missing_byte_is_noticed():
    data = stored.encode(backup_with())
    assert stored.decode(data) == backup_with()
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]):
            with pytest.raises(ValueError, match="checksum"):
                stored.decode(damaged)


@pytest.mark.parametrize(
    "change",
    [
        *(
            {key: name}
            for key in ("cluster", "topic", "manifest")
            for name in ("", "..", "../x", "/x", "a\\b")
        ),
        {"end": -1},
        {"version": 2},
        {"topic_id": b"short"},
        {"copies": 2},
    ],
)
def test_a_backup_with_a_right_checksum_and_impossible_contents_is_refused(change):
    with pytest.raises(ValueError, match=r"invalid|format|disagree|topic"):
        stored.decode(stored.encode(backup_with(**change)))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"start_offset": 3}, "deleted"),
        ({"end_offset": 8}, "ends at offset 8"),
        ({"compacted_end": 7}, "compacted"),
        ({"epochs": [{"leader_epoch": 4, "start_offset": 8}]}, "another leader"),
    ],
)
def test_a_manifest_that_has_moved_on_from_the_point_is_refused(change, reason):
    point = PartitionPoint(log_start_offset=2, stable_offset=6, end_offset=9, last_epoch=3)
    fitting = {"start_offset": 2, "end_offset": 9, "compacted_end": 6, "epochs": [{"leader_epoch": 3}]}
    assert pieces.mismatch(TierManifest(**fitting), point) == ""
    assert reason in pieces.mismatch(TierManifest(**fitting | change), point)


@pytest.mark.parametrize(
    ("settings", "held"),
    [
        ({"retention_ms": str(7 * DAY_MS)}, (7 * DAY_MS, -1)),
        ({"retention_ms": "-1", "retention_bytes": "5"}, (-1, 5)),
        ({"cleanup_policy": "compact,delete", "retention_ms": "1"}, (1, -1)),
        ({"cleanup_policy": "compact"}, None),
        ({"retention_ms": "-1"}, None),
    ],
)
def test_a_restore_suspends_every_limit_that_could_delete_a_record(settings, held):
    backup = backup_with()
    backup.topics[0].settings.update(settings)
    restored = TopicSettings.of(plans.new_topic(backup, "t", "t", "link", starts={}).settings)
    assert not restored.deletes or restored.retention_ms == restored.retention_bytes == -1
    found = plans.held_retention(backup, "t")
    assert (found and (found.retention_ms, found.retention_bytes)) == held
    assert len(list(plans.retention_findings(backup, {"t": "t"}))) == bool(held)
