"""With a bucket, topics are uploaded unless they say otherwise, but an upgrade starts no upload unasked."""

from streamkeep.admin.settings import has_undecided_tier
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, TierStoreRecord
from streamkeep_proto.v1.settings_pb2 import FROM_COORDINATOR
from tests.unit.coordinator.metadata.test_defaults import Site


def tiered(site):
    return sorted(name for name, each in site.values().items() if each.tier == "on")


def upgraded_site():
    """An earlier release stored the bucket and nothing else."""
    site = Site()
    site.create_offsets()
    site.create("old")
    site.write(MetadataRecord(tier_store=TierStoreRecord(url="s3://archive/prod", delete_delay_ms=1_000)))
    return site


def test_the_first_bucket_gets_every_topic_but_the_clusters_own_and_those_that_say_off():
    site = Site()
    site.create("early")
    site.create("early-scratch", {"tier": "off"})
    site.enable_tier()
    site.create_offsets()
    site.create("late")
    site.create("late-scratch", {"tier": "off"})
    assert tiered(site) == ["early", "late"] and not site.image.defaults.cluster
    assert site.told("early", "tier") == site.told("late", "tier") == ("on", FROM_COORDINATOR)


def test_a_clusters_default_of_off_outlasts_its_first_bucket():
    site = Site()
    site.defaults(set={"tier": "off"})
    site.create("early")
    site.enable_tier()
    site.create("late")
    site.create("app.about", prefers_tier=True)
    assert tiered(site) == ["app.about"] and not has_undecided_tier(site.info("late"))


def test_after_an_upgrade_only_new_topics_are_uploaded_and_the_old_ones_stay_undecided():
    site = upgraded_site()
    site.enable_tier()
    site.create("new")
    site.create("scratch", {"tier": "off"})
    site.alter("old", set={"retention_ms": "1d"})
    assert tiered(site) == ["new"]
    assert [name for name in site.values() if has_undecided_tier(site.info(name))] == ["old"]


def test_once_the_old_topics_are_decided_an_upgraded_cluster_is_like_a_new_one():
    site = upgraded_site()
    site.alter("old", set={"tier": "off"})
    site.create("new")
    assert tiered(site) == ["new"] and site.told("new", "tier") == ("on", FROM_COORDINATOR)
