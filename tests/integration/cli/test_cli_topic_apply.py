"""`topic apply` makes the topics match a file, changes nothing if any entry is wrong, and deletes nothing."""

import pytest

pytestmark = pytest.mark.process


def apply(streamctl, text, *options, expect=0):
    (file := streamctl.home / "topics.toml").write_text(text)
    return streamctl("topic", "apply", str(file), *options, "-o", "json", expect=expect)


def actions(result):
    return [each["action"] for each in result.json]


def shapes(streamctl, pattern):
    listed = streamctl("topic", "list", "-o", "json").json
    return [
        (each["partitions"], each["replication_factor"])
        for each in listed
        if each["name"].startswith(pattern)
    ]


def test_topics_are_created_updated_and_then_left_alone(streamctl):
    first = '[topics."apply.a"]\npartitions = 1\nreplication_factor = 2\n[topics."apply.b"]\npartitions = 1'
    second = '[topics."apply.a"]\npartitions = 2\nreplication_factor = 3\nsettings = {retention_ms = "1d"}'
    assert actions(apply(streamctl, first, "--dry-run")) == ["create", "create"]
    assert shapes(streamctl, "apply.") == []
    apply(streamctl, first)
    changes = ["retention_ms 7d -> 1d", "partitions 1 -> 2", "RF 2 -> 3"]
    assert apply(streamctl, second, "--dry-run").json[0]["changes"] == changes
    assert shapes(streamctl, "apply.") == [(1, 2), (1, 3)]
    assert apply(streamctl, second).json[0]["changes"] == changes
    assert actions(apply(streamctl, second.replace('"1d"', "86400000"))) == ["unchanged"]
    assert [partitions for partitions, _ in shapes(streamctl, "apply.")] == [2, 1]


def test_an_entry_that_the_cluster_refuses_changes_no_topic(streamctl):
    apply(streamctl, "[topics.refusal-old]\npartitions = 2")
    for wrong in (
        "[topics.refusal-old]\npartitions = 1",
        "[topics.refusal-old]\nreplication_factor = 9",
        "[topics.refusal-old]\nsettings = {retention = 1}",
        "[topics.refusal-other]\nsettings = {retention_ms = 'soon'}",
        "[topics.'refusal?']",
    ):
        with pytest.raises(AssertionError, match=r"Nothing\s+was\s+changed"):
            apply(streamctl, f"[topics.refusal-new]\n{wrong}")
    assert shapes(streamctl, "refusal") == [(2, 3)]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("[orders]", "[topics.NAME]"),
        ("[[topics]]", "[topics.NAME]"),
        ("[topics.a.b]", '[topics."a.b"]'),
        ("[topics.a]\npartition = 1", "did you mean 'partitions'"),
        ("[topics.a]\npartitions = true", "whole number"),
        ("[topics.a]\npartitions = 0", "whole number"),
        ("[topics.a.settings]\nretention.ms = 1", "must be text"),
        ("[topics.a]\n[topics.a]", "twice"),
    ],
)
def test_a_malformed_file_is_refused_before_any_connection(bare, text, reason):
    assert reason in " ".join(apply(bare, text, expect=2).err.split())
