"""The console's pure parts: history, rates, sessions, tables, record formats, topologies and its assets."""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import streamctl.console
from streamctl.commands.demo.delays import delays_app
from streamctl.console import sessions
from streamctl.console.history import Ring
from streamctl.console.listing import PAGE_ROWS, Grid, listing, size
from streamctl.console.options import ConsoleOptions, origin_of
from streamctl.console.records.text import PREVIEW_CHARACTERS, formats_of, formatted, preview
from streamctl.console.snapshot import Reading, Scope, Summarizer
from streamctl.console.summaries import findings
from streamctl.console.topology import draw
from streamctl.reports.groups import GroupView, PartitionLag
from streamctl.reports.health import ClusterState
from streamctl.reports.health_kinds import CONNECTIONS_NEAR_LIMIT
from streamctl.reports.set_aside import of_doubts
from streamkeep import TopicPartition
from streamkeep.admin.tier_status import PartitionTier, TierStatus
from streamkeep.security import ClientSecurity
from streamkeep_proto.v1.broker_pb2 import OFFLINE, ONLINE, LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo, TopicSetting
from streamkeep_proto.v1.groups_pb2 import GroupInfo, MemberInfo
from streamkeep_proto.v1.metadata_pb2 import BROKEN_LINK, SetAside
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse
from streamkeep_proto.v1.vitals_pb2 import DOUBTFUL_DISK, Doubt
from streamkeep_services.web import logins

PACKAGE = Path(streamctl.console.__file__).parent
A, B = ("rate", "a"), ("rate", "b")


def test_a_slow_round_fills_its_steps_but_an_outage_is_a_gap():
    ring = Ring(5, 10)
    ring.record({A: 1}, 0, 0)
    ring.record({A: 2}, 0, 10)
    ring.record({A: 3}, 25, 25)
    assert ring.times_s(3_600) == [0, 5, 10, 15, 20, 25]
    assert ring.total([A], 3_600) == [1, 2, 2, None, None, 3]


def test_a_ring_keeps_the_newest_steps_and_the_mean_within_each():
    ring = Ring(5, 3)
    for time_s in range(40):
        ring.record({A: time_s, B: None if time_s < 35 else 100}, time_s - 1, time_s)
    assert ring.total([A, B], 3_600) == [27, 32, 137]
    ring.record({B: 1}, 39, 40)
    assert ring.total([A], 3_600) == [None] * 3


def reading(time_s, end, committed, topic_id=b"1", isr=(1, 2)):
    partition = PartitionInfo(leader=1, replicas=[1, 2], isr=isr)
    settings = [TopicSetting(name="min_insync_replicas", value="1")]
    topic = TopicInfo(name="t", topic_id=topic_id, partitions=[partition], settings=settings)
    group = GroupView(
        GroupInfo(group="g", members=[MemberInfo()]), [PartitionLag("t", 0, None, committed, 0, end)]
    )
    leaders = {TopicPartition("t", 0): LogDirReplica(topic_id=topic_id, high_watermark=end)}
    return Reading(
        time_s, ClusterState(DescribeQuorumResponse(), [], [topic], {}), leaders, [group], {"g": ""}
    )


def test_rates_come_from_two_readings_of_the_same_topic():
    summarizer = Summarizer()
    assert summarizer.add(reading(0, 1_000, 0)).topics["t"].rate is None
    assert summarizer.add(reading(5, 1_500, 0)).topics["t"].rate == 100
    assert summarizer.add(reading(5.1, 1_501, 0)).topics["t"].rate == 100
    assert summarizer.add(reading(10, 9_000, 0, topic_id=b"2")).topics["t"].rate is None
    summarizer.interrupt()
    assert summarizer.add(reading(15, 9_500, 0, topic_id=b"2")).topics["t"].rate is None


def test_a_topics_size_includes_the_records_that_are_only_in_the_bucket():
    def size_with(tier, local_start_offset):
        polled = reading(0, 100, 0)
        polled.leaders["t", 0].MergeFrom(
            LogDirReplica(topic="t", size_bytes=30, local_start_offset=local_start_offset)
        )
        return (
            Summarizer().add(replace(polled, state=replace(polled.state, tier=tier))).topics["t"].size_bytes
        )

    tier = TierStatus("c", partitions=[PartitionTier("t", 0, "ok", "", 90, 900, pending_bytes=10)])
    assert [size_with(tier, 70), size_with(tier, 0), size_with(None, 70)] == [910, 30, None]


@pytest.mark.parametrize(("start", "records"), [(0, 15), (50, 5), (102, 3)])
def test_the_offsets_that_a_restore_skips_are_not_records(start, records):
    polled = reading(0, 105, 0)
    polled.leaders["t", 0].log_start_offset = start
    polled.state.topics[0].mirror.branches.add(offset=10)
    polled.state.topics[0].mirror.promotions.add(offset=100)
    assert Summarizer().add(polled).topics["t"].records == records


def test_problems_are_sentences_about_what_the_user_may_describe():
    summarizer = Summarizer()
    summarizer.add(reading(0, 1_000, 0))
    snapshot = summarizer.add(reading(10, 2_000, 400, isr=[1]))
    assert [each.text for each in findings(snapshot)] == [
        "1 partition of t is under-replicated. Reads and writes still work.",
        "Group g is 1,600 records behind, and falls further by 60 per second.",
    ]
    assert findings(snapshot.within(Scope())) == []
    assert snapshot.within(Scope(groups={"g"})).groups["g"].topics == []


async def test_a_personal_session_ends_when_idle_or_old_and_refreshes_do_not_prolong_it():
    clock = SimpleNamespace(now_s=0, monotonic=lambda: clock.now_s)
    known = sessions.Sessions(clock)
    idle, busy = (sessions.Session(name, None, ClientSecurity(), is_personal=True) for name in "ab")
    await known.open(idle)
    await known.open(busy)
    for clock.now_s in range(0, sessions.MAX_AGE_S + 1_200, 600):
        assert bool(known.find(idle.id, is_activity=False)) == (clock.now_s <= sessions.IDLE_TIMEOUT_S)
        assert bool(known.find(busy.id, is_activity=True)) == (clock.now_s <= sessions.MAX_AGE_S)


def test_only_failed_logins_count_and_only_for_a_minute():
    clock = SimpleNamespace(now_s=0, monotonic=lambda: clock.now_s)
    attempts = logins.LoginAttempts(clock)
    for _ in range(100):
        assert attempts.admit("ana", "here")
        attempts.succeeded("ana", "here")
    assert sum(attempts.admit("ana", f"host-{each}") for each in range(100)) == logins.MAX_ATTEMPTS_PER_USER
    assert (
        sum(attempts.admit(f"user-{each}", "here") for each in range(100)) == logins.MAX_ATTEMPTS_PER_ADDRESS
    )
    clock.now_s = logins.ATTEMPT_WINDOW_S
    assert attempts.admit("ana", "here")


def test_origins_are_written_as_browsers_write_them():
    assert origin_of("https://Console.test:443/") == "https://console.test"
    assert ConsoleOptions("", "", host="::1").origins(80) == {
        "[::1]": "http://[::1]",
        "localhost": "http://localhost",
    }
    assert (
        ConsoleOptions("", "", public_url="http://localhost:8080/ops/streamkeep/").root == "/ops/streamkeep"
    )
    for rest in ("//other.test", "/a/../b", '/a"b', "/a?b"):
        with pytest.raises(ValueError, match="is not an address"):
            origin_of(f"https://console.test{rest}")
    with pytest.raises(ValueError, match="needs --login"):
        ConsoleOptions("", "", public_url="https://console.test")


@pytest.mark.parametrize(
    ("page", "first"), [("", 1), ("2", PAGE_ROWS + 1), ("9" * 50, PAGE_ROWS + 1), ("x", 1)]
)
def test_a_table_sorts_sizes_by_number_before_it_is_cut_into_pages(page, first):
    sizes = [None, *(each * 100 for each in range(150))]
    shown = listing(Grid(["SIZE"], [[size(each)] for each in sizes]), "/", {"sort": "-SIZE", "page": page})
    assert [row[0].number for row in shown.rows] == sizes[::-1][first - 1 :][:PAGE_ROWS]


@settings(max_examples=50)
@given(
    st.recursive(
        st.none() | st.integers() | st.text(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
        max_leaves=10,
    )
)
def test_json_is_indented_like_the_standard_library_does_it(value):
    data = json.dumps(value, ensure_ascii=False).encode()
    assert formats_of(data)[0] == "json"
    assert "".join(text for _, text in formatted(data, "json")[0]) == json.dumps(
        value, indent=2, ensure_ascii=False
    )


def test_numbers_keep_their_spelling_and_other_values_fall_back_to_text_or_hex():
    assert [text for kind, text in formatted(b"[1.10,1e999]", "json")[0] if kind] == ["1.10", "1e999"]
    assert [formats_of(each)[0] for each in (b"{", b"[" * 50_000, b"\xff")] == ["text", "text", "hex"]
    assert preview(b"\xff\n") == "\\xff\\n"
    assert preview("é".encode() * 1_000) == "é" * PREVIEW_CHARACTERS + "…"


def test_a_topology_has_one_column_for_each_depth_even_with_a_cycle():
    drawing = draw(delays_app().describe("mermaid"))
    nodes = sorted(drawing.nodes, key=lambda node: node.x)
    assert [node.kind for node in nodes] == ["topic", "step", "topic", "state", "topic"]
    assert (nodes[0].name, nodes[-1].name, len(drawing.edges)) == ("flights", "delays", 4)
    assert len(draw('t0[/"a"/]\ns1("map")\nt0 --> s1\ns1 --> t0').edges) == 2
    assert draw("anything else") is None


def test_vendored_files_have_their_documented_hashes():
    vendor = PACKAGE / "static/vendor"
    documented = dict(
        re.findall(r"^\| `(\S+)` .* `(\w{64})` \|$", (vendor / "README.md").read_text(), re.MULTILINE)
    )
    assert documented == {
        each.name: hashlib.sha256(each.read_bytes()).hexdigest() for each in vendor.glob("*.min.*")
    }


def test_every_url_in_a_template_starts_with_the_consoles_path():
    bare = re.compile(r'\b(href|src|action|hx-get|hx-post)="(?!#|\{\{ root \}\})')
    assert [each.name for each in PACKAGE.rglob("*.html") if bare.search(each.read_text())] == []


def test_nothing_turns_off_escaping():
    unsafe = re.compile(
        r"\|\s*safe\b|autoescape\s*(=\s*)?false|Markup\(|innerHTML\s*=|\shx-on", re.IGNORECASE
    )
    files = [*PACKAGE.rglob("*.html"), *PACKAGE.rglob("*.py"), PACKAGE / "static/console.js"]
    assert [each.name for each in files if unsafe.search(each.read_text())] == []


def test_text_has_the_contrast_of_wcag_aa_in_both_themes():
    def luminance(color):
        digits = color if len(color) == 6 else "".join(each * 2 for each in color)
        linear = [
            each / 12.92 if each <= 0.04045 else ((each + 0.055) / 1.055) ** 2.4
            for each in (byte / 255 for byte in bytes.fromhex(digits))
        ]
        return (
            sum(weight * each for weight, each in zip((0.2126, 0.7152, 0.0722), linear, strict=True)) + 0.05
        )

    pairs = [
        (text, ground)
        for text in ("text", "muted", "accent")
        for ground in ("page", "surface", "sunken", "accent-wash")
    ]
    pairs += [(tone, f"{tone}-wash") for tone in ("good", "warn", "bad")] + [("white", "accent-fill")]
    themes = re.findall(r":root \{(.*?)\}", (PACKAGE / "static/console.css").read_text(), re.DOTALL)
    assert len(themes) == 2
    for theme in themes:
        colors = dict(re.findall(r"--([\w-]+): #(\w+);", theme), white="fff")
        for pair in pairs:
            darker, lighter = sorted(luminance(colors[each]) for each in pair)
            assert lighter / darker >= 4.5, pair


def test_a_broker_that_is_set_aside_and_a_doubt_are_sentences_for_those_who_may_describe_the_cluster():
    mark = SetAside(cause=BROKEN_LINK, reason="broker 2 cannot reach broker 1", hold_ms=30_000)
    brokers = [BrokerInfo(broker_id=2, address="m2:7201", set_aside=mark)]
    doubts = list(of_doubts([Doubt(kind=DOUBTFUL_DISK, broker_ids=[3], text="broker 3 has a slow disk")]))
    state = ClusterState(DescribeQuorumResponse(), brokers, [], {}, unseen=doubts)
    snapshot = Summarizer().add(Reading(0, state, {}))
    assert [each[:2] for each in findings(snapshot)] == [
        (
            "warn",
            "Broker 2 is set aside: broker 2 cannot reach broker 1; it returns once its machine, m2, has "
            "been well for 30 s.",
        ),
        ("idle", "Broker 3 has a slow disk."),
    ]
    assert findings(snapshot.within(Scope())) == []


def test_a_low_disk_names_its_topics_only_to_those_who_may_describe_them():
    replicas = [LogDirReplica(topic=each, size_bytes=9) for each in ("orders", "secret")]
    low = LogDir(path="/d", state=ONLINE, free_bytes=1, total_bytes=100, replicas=replicas)
    snapshot = Summarizer().add(Reading(0, ClusterState(DescribeQuorumResponse(), [], [], {1: [low]}), {}))
    (finding,) = findings(snapshot.within(Scope({"orders", "secret"}, cluster=True)))
    assert "secret" in finding.text
    (finding,) = findings(snapshot.within(Scope({"orders"}, cluster=True)))
    assert finding.text == "Log directory 1:/d: low on space, with 1 B left."


def test_each_finding_about_a_log_directory_is_a_sentence_and_a_notice_is_no_fault():
    replica = LogDirReplica(topic="t", size_bytes=9, damage="bad checksum", compaction_backlog_bytes=9)
    dirs = [
        LogDir(path="/a", state=OFFLINE, reason="I/O error", free_bytes=90, total_bytes=100),
        LogDir(path="/b", state=ONLINE, free_bytes=1, total_bytes=100, replicas=[replica]),
    ]
    snapshot = Summarizer().add(Reading(0, ClusterState(DescribeQuorumResponse(), [], [], {1: dirs}), {}))
    repair = "repair the disk, or replace it if every partition has a leader, and restart the broker"
    assert [each[:2] for each in findings(snapshot) if each.text.startswith("Log directory")] == [
        ("bad", f"Log directory 1:/a is offline: I/O error; {repair}."),
        ("bad", "Log directory 1:/b: 1 damaged log cannot take records (t:0): bad checksum."),
        ("idle", "Log directory 1:/b: compaction is 9 B behind in t:0."),
        ("idle", "Log directory 1:/b: low on space, with 1 B left; its largest topics are t (9 B)."),
    ]


def test_a_notice_about_a_server_is_no_fault():
    state = ClusterState(
        DescribeQuorumResponse(),
        [],
        [],
        {},
        unseen=[CONNECTIONS_NEAR_LIMIT["broker"].of(1, report="is near a limit")],
    )
    assert [each.tone for each in findings(Summarizer().add(Reading(0, state, {})))] == ["idle"]
