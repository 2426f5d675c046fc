"""Findings are data, and their messages are derived from them."""

from streamkeep_common.findings import Kind, Severity, messages

GONE = Kind("records-gone", Severity.WARNING, "{count} offsets are gone: {ranges}")
SKIPS = Kind("group-skips", Severity.ERROR, "group {group} skips records of {partitions}: {why}")


def test_the_json_form_has_the_code_the_subject_and_the_offsets():
    assert GONE(topic="orders", partition=0, offsets=range(5, 2_005)).to_json() == {
        "code": "records-gone",
        "severity": "warning",
        "topic": "orders",
        "partition": 0,
        "group": None,
        "item": None,
        "start_offset": 5,
        "end_offset": 2_005,
        "text": "2,000 offsets are gone: orders-0 (offsets 5 to 2004)",
    }


def test_findings_share_a_message_unless_it_names_something_in_which_they_differ():
    found = [
        SKIPS(group=group, topic="t", partition=partition, why=why)
        for group, partition, why in [("a", 0, "x"), ("b", 0, "x"), ("a", 1, "x"), ("a", 2, "y")]
    ]
    assert messages(found) == [
        "group a skips records of t-0, t-1: x",
        "group b skips records of t-0: x",
        "group a skips records of t-2: y",
    ]


def test_a_repeated_finding_counts_once_and_severities_select_messages():
    found = [GONE(topic="t", partition=0, offsets=range(3))] * 2 + [SKIPS(group="g", topic="t", why="x")]
    assert messages(found, Severity.WARNING) == ["3 offsets are gone: t-0 (offsets 0 to 2)"]
    assert messages(found, Severity.ERROR) == ["group g skips records of t: x"]


def test_braces_in_names_and_values_stay_text():
    assert SKIPS(group="{why}", topic="t", why="{0}").text == "group {why} skips records of t: {0}"
