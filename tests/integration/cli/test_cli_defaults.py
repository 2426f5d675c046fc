"""`streamctl cluster defaults` asks before it deletes records, and each value has its source."""

from streamctl.shapes import SHAPES
from streamkeep.testing import Cluster
from tests.support.cli.conforming import faults
from tests.support.cli.program import Streamctl


def test_a_default_reaches_the_topics_without_an_override_once_it_is_confirmed(tmp_path):
    with Cluster() as cluster:
        streamctl = Streamctl(tmp_path, cluster.bootstrap)

        def retention(name):
            topic = streamctl("topic", "describe", name, "-o", "json").json
            return topic["settings"]["retention_ms"], topic["setting_sources"]["retention_ms"]

        for name in ("plain", "declared"):
            streamctl("topic", "create", name, "--partitions", "1")
        streamctl("topic", "create", "own", "--partitions", "1", "--set", "retention_ms=30d")
        (tmp_path / "topics.toml").write_text('[topics.declared.settings]\nretention_ms = "7d"\n')
        streamctl("topic", "apply", str(tmp_path / "topics.toml"))
        shorten = ("cluster", "defaults", "--set", "retention_ms=1d")

        refused = streamctl(*shorten, expect=2).err
        assert "deletes older records in 1 topic: plain." in refused and "--yes" in refused
        planned = streamctl(*shorten, "--dry-run", "-o", "json").json
        assert list(faults(planned, SHAPES["cluster defaults"])) == []
        assert [each["topics"] for each in planned["risks"]] == [["plain"]]
        assert retention("plain") == ("604800000", "default")

        assert "retention_ms is overridden in 2 topics: declared, own." in streamctl(*shorten, "--yes").err
        assert streamctl("cluster", "defaults", "-o", "json").json["sources"]["retention_ms"] == "cluster"
        streamctl("topic", "create", "copy", "--like", "plain")
        assert retention("plain") == retention("copy") == ("86400000", "cluster")
        assert retention("declared") == ("604800000", "topic")
        assert "retention_ms 30d -> 1d" in streamctl("topic", "alter", "own", "--unset", "retention_ms").err

        streamctl("cluster", "defaults", "--unset", "retention_ms")  # Keeping more needs no confirmation.
        assert retention("own") == ("604800000", "default")


def test_a_script_sets_a_compaction_lag_without_confirmation_although_it_covers_changelogs(tmp_path):
    with Cluster() as cluster:
        streamctl = Streamctl(tmp_path, cluster.bootstrap)
        streamctl("topic", "create", "app.sum.state", "--partitions", "1", "--set", "cleanup_policy=compact")
        lag = ("cluster", "defaults", "--set", "max_compaction_lag_ms=1d")
        assert "deletes replaced state sooner in 1 topic: app.sum.state." in streamctl(*lag).err
        topic = streamctl("topic", "describe", "app.sum.state", "-o", "json").json
        assert topic["settings"]["max_compaction_lag_ms"] == "86400000"
