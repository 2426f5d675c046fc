"""What is rebuilt from log directories that are incomplete, ambiguous or do not belong together."""

import json

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep_common.errors import ClusterMismatchError, InvalidRequestError
from streamkeep_common.image import MAX_FEATURE_LEVEL, ClusterImage, apply
from streamkeep_common.inventory import Inventory, InventoryLog, from_json, to_json
from streamkeep_common.topics import TRANSACTIONS_PARTITIONS, TRANSACTIONS_TOPIC, check_topic_name
from streamkeep_coordinator.metadata.rebuild import rebuild


def log(topic, partition=0, *, created=1, leader_epoch=1):
    return InventoryLog(topic, bytes(8) + created.to_bytes(8), partition, leader_epoch)


def directory(broker_id, *logs, cluster_id="c"):
    return Inventory(f"/data-{broker_id}", cluster_id, 1, broker_id, bytes([broker_id]) * 16, logs)


def image_of(*inventories):
    return apply(ClusterImage(feature_level=MAX_FEATURE_LEVEL), rebuild(inventories).records(), 1)[0]


def test_a_rebuilt_topic_keeps_everything_and_waits_for_its_replicas_in_a_later_epoch():
    topic = image_of(directory(1, log("t", leader_epoch=70_000)), directory(2, log("t"))).topic("t")
    (partition,) = topic.partitions
    assert topic.settings == {"retention_ms": "-1", "retention_bytes": "-1"}
    assert (partition.leader, partition.last_members) == (0, (1, 2)) and partition.leader_epoch > 70_000


def test_a_log_that_may_continue_in_a_bucket_gets_tier_on_unless_the_bucket_is_ignored():
    found = [directory(1, log("t")._replace(may_be_tiered=True)), directory(2, log("t"))]
    assert image_of(*found).topic("t").settings["tier"] == "on"
    assert not rebuild(found, ignores_bucket=True).topics[0].may_be_tiered


def test_a_copy_keeps_the_origin_id_that_its_latest_log_records():
    outdated = log("t")._replace(was_mirror=True, origin_id=b"o" * 16)
    latest = outdated._replace(leader_epoch=2, origin_id=b"n" * 16)
    without = outdated._replace(leader_epoch=3, origin_id=b"")
    found = [directory(1, latest), directory(2, outdated), directory(3, without)]
    assert [from_json(json.loads(json.dumps(to_json(each)))) for each in found] == found
    assert image_of(*found).topic("t").mirror.origin_id == b"n" * 16
    assert not rebuild(found).topics[0].has_lost_origin


def test_a_partition_without_any_replica_is_reported():
    found = [directory(1, log("t", 0), log("t", 2))]
    assert rebuild(found).topics[0].missing == [1]
    assert len(image_of(*found).topic("t").partitions) == 3


def test_a_topic_that_cannot_keep_its_name_gets_another_and_is_not_dropped():
    found = [
        directory(1, log("t", created=5), log("x" * 190 + "~", created=6)),
        directory(2, log("t", created=9)),
    ]
    image, renamed = image_of(*found), rebuild(found).renamed
    assert image.topic("t").partitions[0].replicas == (2,)
    assert len(renamed) == 2 and len(image.topics) == 3
    for name in renamed:
        check_topic_name(image.topic(name).name)


def test_directories_of_two_clusters_and_copies_of_one_directory_are_refused():
    with pytest.raises(ClusterMismatchError):
        rebuild([directory(1), directory(2, cluster_id="other")])
    with pytest.raises(InvalidRequestError, match="same log directory"):
        rebuild([directory(1), directory(1)])


@pytest.mark.parametrize(
    "change", [{"broker_id": 0}, {"broker_id": "1"}, {"directory_id": "00"}, {"logs": [{}]}, {"logs": 5}]
)
def test_an_inventory_survives_json_and_a_wrong_one_is_refused(change):
    inventory = directory(1, log("t"))
    assert from_json(to_json(inventory)) == inventory
    with pytest.raises(ValueError, match=r"is not|missing|wrong type"):
        from_json(to_json(inventory) | change)


def internal_logs(*partitions):
    return [log(TRANSACTIONS_TOPIC, each, created=2) for each in partitions or range(TRANSACTIONS_PARTITIONS)]


def rebuild_command(folder, inventories, *options):
    listed = folder / "brokers.json"
    listed.write_text(json.dumps([to_json(each) for each in inventories]))
    where = "--data-dir", str(folder / "new"), "--address", "localhost:7101"
    return CliRunner().invoke(cli, ["coordinator", "rebuild", *where, str(listed), "--yes", *options])


@pytest.mark.parametrize(
    ("found", "sign"),
    [
        ([directory(1, log("t", 0), log("t", 2))], "1 of its 3 partitions, such as number 1"),
        ([directory(1, log("t", 0), log("t", 1)), directory(2, log("t", 0))], "number 1 has only 1"),
        ([directory(1, *internal_logs(0, 1))], "such as number 2"),
        ([directory(1, *internal_logs()), directory(2, *internal_logs()), directory(3)], "the usual 3"),
        ([directory(1, log("t")), directory(3, log("t"))], "no log directory was given for 2"),
    ],
)
def test_a_rebuild_that_visibly_lacks_logs_needs_its_own_option(tmp_path, found, sign):
    refused = rebuild_command(tmp_path, found)
    assert refused.exit_code == 1 and sign in " ".join(refused.stderr.split())
    assert not (tmp_path / "new").exists()
    assert rebuild_command(tmp_path, found, "--allow-incomplete").exit_code == 0
    assert (tmp_path / "new").exists()


def test_a_rebuild_names_each_copy_whose_origin_is_unknown(tmp_path):
    logs = log("copy")._replace(was_mirror=True), log("own", created=2), *internal_logs()
    said = " ".join(rebuild_command(tmp_path, [directory(1, *logs)]).stderr.split())
    assert "Topic copy was restored or mirrored" in said and "Topic own" not in said


def test_a_rebuild_that_looks_complete_says_what_it_cannot_know(tmp_path):
    result = rebuild_command(tmp_path, [directory(each, log("t"), *internal_logs()) for each in (1, 2)])
    assert result.exit_code == 0 and "UNKNOWN" in result.stderr
