"""`streamctl group`: how far groups are, what keeps them from moving, and where they go on."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest

from streamctl.reports.group_diagnosis import causes
from streamctl.reports.group_health import Lag, falling_behind, lag_of
from streamctl.reports.group_rates import rates_between, total_rates, with_rates
from streamctl.reports.groups import GroupView, PartitionLag, lag_table
from streamctl.shapes import SHAPES
from streamkeep import CommittedOffset, StreamkeepError, TopicPartition
from streamkeep.admin.outcomes import Outcomes
from streamkeep.errors import GroupNotEmptyError, GroupSubscribedError, UnknownGroupError
from streamkeep_proto.v1.broker_pb2 import ListedOffset
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, TopicInfo
from streamkeep_proto.v1.groups_pb2 import (
    GROUP_ASSIGNING,
    GROUP_EMPTY,
    GROUP_RECONCILING,
    GROUP_STABLE,
    STOPPED_PROCESSING,
    ClassicGroupInfo,
    Departure,
    GroupInfo,
    GroupListing,
    GroupOutcome,
    MemberInfo,
    TopicPartitions,
)
from tests.support.cli.conforming import faults
from tests.unit.cli.fake_admin import FakeAdmin, fake_cluster, streamctl

NOW_MS = 1_000_000_000


def member(name: str, *partitions: int, **fields: Any) -> MemberInfo:
    has = [TopicPartitions(topic="t", partitions=partitions)] if partitions else []
    return MemberInfo(**{"member_id": name, "client_id": name, "assigned": has, "target": has, **fields})


class GroupAdmin(FakeAdmin):
    """Partitions of `t` begin at 10 and end at 110; the groups are those given, with their places."""

    def __init__(self, *groups: GroupInfo, places: Mapping[TopicPartition, int] | None = None) -> None:
        super().__init__(topics={"t": [PartitionInfo(partition=number, leader=1) for number in range(3)]})
        self.groups = {group.group: group for group in groups}
        self.places = places or {}

    async def describe_topics(self, names: Sequence[str] = ()) -> list[TopicInfo]:
        return [TopicInfo(name=name, partitions=self.topics.get(name, ())) for name in names]

    async def list_open_transactions(self, partitions):
        return []

    async def list_groups(self, *, timeout_ms=None) -> list[GroupListing]:
        return [
            GroupListing(group=each.group, state=each.state, members=len(each.members))
            for each in self.groups.values()
        ]

    async def describe_groups(self, names: Iterable[str]) -> Outcomes[str, GroupInfo]:
        return Outcomes({name: self.groups.get(name) or UnknownGroupError("?") for name in names})

    async def list_group_offsets(
        self, names: Iterable[str]
    ) -> Outcomes[str, dict[TopicPartition, CommittedOffset]]:
        places = {each: CommittedOffset(offset) for each, offset in self.places.items()}
        return Outcomes({name: places if name in self.groups else UnknownGroupError("?") for name in names})

    async def list_offsets(
        self, questions: Mapping[Any, Any], **_options: Any
    ) -> Outcomes[TopicPartition, ListedOffset]:
        answers = {"earliest": 10, "latest": 110}
        return Outcomes(
            {each: ListedOffset(offset=answers.get(question, 50)) for each, question in questions.items()}
        )

    async def alter_group_offsets(
        self, group: str, offsets: Mapping[TopicPartition, CommittedOffset], *, validate_only: bool
    ) -> Outcomes[TopicPartition, CommittedOffset]:
        if group in self.groups and self.groups[group].members:
            raise GroupNotEmptyError("it has members")
        if not validate_only:
            self.asked.append(("reset", group, {each: place.offset for each, place in offsets.items()}))
        return Outcomes(dict(offsets))

    async def delete_group_offsets(self, group, partitions, *, validate_only=False):
        if self.groups[group].members:
            raise GroupSubscribedError(f"group {group} is subscribed to t")
        if not validate_only:
            self.asked.append(("delete offsets", group, list(partitions)))

    async def delete_groups(
        self, names: Iterable[str], *, validate_only: bool
    ) -> Outcomes[str, GroupOutcome]:
        outcomes: dict[str, GroupOutcome | StreamkeepError] = {}
        for name in names:
            known = name in self.groups
            outcomes[name] = GroupOutcome(group=name) if known else UnknownGroupError("no such group")
        if not validate_only:
            self.asked.append(("delete", list(outcomes)))
        return Outcomes(outcomes)


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> GroupAdmin:
    admin = GroupAdmin(
        GroupInfo(group="g", state=GROUP_STABLE, assignor="sticky", members=[member("a", 0), member("b", 1)]),
        GroupInfo(group="old", state=GROUP_EMPTY),
        places={TopicPartition("t", 0): 60, TopicPartition("t", 2): 110, TopicPartition("gone", 0): 5},
    )
    fake_cluster(admin, monkeypatch)
    return admin


def run(*arguments: str) -> Any:
    result = streamctl("group", *arguments, "-o", "json")
    assert result.exit_code == 0, result.stderr
    data = json.loads(result.stdout)
    assert list(faults(data, SHAPES[f"group {arguments[0]}"])) == []
    return data


def test_lag_is_what_is_left_in_what_members_have_and_where_the_group_has_a_place(admin: GroupAdmin) -> None:
    found = run("lag", "g")
    assert (found["group"], found["state"]) == ("g", "stable")
    assert [tuple(each.values()) for each in found["partitions"]] == [
        ("t", 0, "a", 60, 110, 50),
        ("t", 1, "b", None, 110, 100),
        ("t", 2, None, 110, 110, 0),
    ]


def test_the_lag_of_a_stopped_group_includes_partitions_without_a_commit(admin: GroupAdmin) -> None:
    admin.places = {TopicPartition("t", 0): 110}
    assert [each["lag"] for each in run("lag", "old")["partitions"]] == [0, 100, 100]
    assert "ADDRESS" not in streamctl("group", "describe", "old").stdout, "no heading without members"


@pytest.mark.parametrize("command", ["list", "describe g", "members g", "explain g", "explain old"])
def test_all_is_there_for_programs(admin: GroupAdmin, command: str) -> None:
    assert run(*command.split())


def test_a_group_that_does_not_exist_is_told_with_the_nearest(admin: GroupAdmin) -> None:
    result = streamctl("group", "lag", "olt")
    assert result.exit_code == 3 and "did you mean 'old'?" in result.stderr


@pytest.mark.parametrize(
    ("option", "offset"),
    [
        (["--to-earliest"], 10),
        (["--to-latest"], 110),
        (["--to-offset", "70"], 70),
        (["--to-offset", "700"], 110),
        (["--to-datetime", "2013-01-31"], 50),
        (["--by-duration", "1h30m"], 50),
        (["--shift-by", "-20"], 40),
        (["--shift-by", "-200"], 10),
    ],
)
def test_a_group_goes_on_where_it_is_told(admin: GroupAdmin, option: list[str], offset: int) -> None:
    (planned,) = run("reset", "old", "t:0", *option, "--dry-run")
    assert (planned["from_offset"], planned["to_offset"]) == (60, offset) and not admin.asked
    run("reset", "old", "t:0", *option, "--yes")
    assert admin.asked == [("reset", "old", {("t", 0): offset})]


def test_without_names_a_reset_is_for_where_the_group_has_a_place(admin: GroupAdmin) -> None:
    assert [each["partition"] for each in run("reset", "old", "--to-latest", "--yes")] == [0, 2]


@pytest.mark.parametrize(
    "options", [[], ["--to-latest", "--shift-by", "3"], ["--to-offset", "1", "--to-earliest"]]
)
def test_a_reset_wants_one_place(admin: GroupAdmin, options: list[str]) -> None:
    result = streamctl("group", "reset", "old", *options)
    assert result.exit_code == 2 and "--by-duration" in result.stderr


def test_a_group_with_members_is_neither_asked_about_nor_reset(admin: GroupAdmin) -> None:
    result = streamctl("group", "reset", "g", "--to-latest", "--yes")
    assert result.exit_code == 1 and "streamctl group members" in result.stderr and not admin.asked


def test_nothing_is_deleted_if_one_of_the_groups_cannot_be(admin: GroupAdmin) -> None:
    result = streamctl("group", "delete", "old", "nobody", "--yes")
    assert result.exit_code == 3 and not admin.asked
    assert run("delete", "old", "--yes") == ["old"]
    assert admin.asked == [("delete", ["old"])]


# --- what keeps a group from moving ---


def view(*members: MemberInfo, committed: int | None = 60, **info: Any) -> GroupView:
    partitions = [PartitionLag("t", number, None, committed, 10, 110) for number in range(2)]
    return GroupView(GroupInfo(group="g", members=members, **info), partitions)


@pytest.mark.parametrize(
    ("found", "kind", "told"),
    [
        (view(), "members", "no members"),
        (
            view(departures=[Departure(client_id="c", reason=STOPPED_PROCESSING, time_ms=NOW_MS - 45_000)]),
            "members",
            "c left 45 s ago: it processed the same records",
        ),
        (
            view(member("a", 0, 1, processing_ms=45_000, max_processing_ms=300_000)),
            "processing",
            "busy with the same records for 45 s; after 5 min it leaves",
        ),
        (view(member("a", 0), member("b", 1), member("c")), "partitions", "2 partitions for 3 members"),
        (
            view(
                member(
                    "a",
                    0,
                    1,
                    releasing=[TopicPartitions(topic="t", partitions=[1])],
                    releasing_ms=30_000,
                    target=[TopicPartitions(topic="t", partitions=[0])],
                ),
                member("b", target=[TopicPartitions(topic="t", partitions=[1])]),
            ),
            "rebalance",
            "has not released t:1, revoked 30 s ago; this blocks b/b",
        ),
        (view(member("a", 0, 1), committed=3), "retention", "7 records from offset 3 had been deleted"),
        (
            view(member("a", 0, 1, silent_ms=8_000, session_timeout_ms=10_000)),
            "members",
            "no heartbeat for 8.0 s",
        ),
        (view(member("a", 0, 1), missing_topics=["u"]), "topics", "does not exist"),
    ],
)
def test_the_cause_is_named(found: GroupView, kind: str, told: str) -> None:
    first = causes(found, NOW_MS)[0]
    assert first.kind == kind and told in first.problem


def test_a_partition_without_a_leader_is_named() -> None:
    well = view(member("a", 0, 1))
    assert causes(well, NOW_MS) == []
    ill = [well.partitions[0], replace(well.partitions[1], earliest=None, end=None, has_leader=False)]
    (cause,) = causes(GroupView(well.info, ill), NOW_MS)
    assert (cause.kind, cause.name) == ("leader", "t:1")


def test_two_looks_tell_how_fast_it_goes_and_when_it_will_have_caught_up() -> None:
    def at(committed: int, end: int) -> GroupView:
        return GroupView(GroupInfo(), [PartitionLag("t", 0, None, committed, 0, end)])

    total = total_rates(rates_between(at(100, 1000), at(300, 1100), 2.0))
    assert (total.in_per_s, total.out_per_s, total.lag, total.catch_up_s) == (50, 100, 800, 16)
    assert total_rates(rates_between(at(0, 10), at(0, 20), 1.0)).catch_up_s is None
    done = rates_between(at(0, 10), at(10, 10), 1.0)
    table = with_rates(lag_table(at(10, 10)), at(10, 10), done)
    assert [row[-3:] for row in table.rows] == [(0, 10, None), (0, 10, None)]


def test_a_group_is_ill_that_is_a_minute_behind_and_falls_further_behind() -> None:
    place = {TopicPartition("t", 0): 100, TopicPartition("offline", 0): 1}

    def at(end: int, recent: int) -> dict[str, Lag]:
        return {"g": lag_of(place, {TopicPartition("t", 0): end}, {TopicPartition("t", 0): recent})}

    (ill,) = falling_behind(at(900, 200), at(1100, 210))
    assert (ill.name, ill.problem) == ("g", "1000 records behind, growing by 200 per second")
    assert not list(falling_behind(at(900, 100), at(1100, 100))), "it has not committed for some seconds"
    assert not list(falling_behind(at(1100, 200), at(1100, 200))), "it catches up, or nothing comes"
    assert at(900, -1)["g"].is_behind and not at(100, -1)["g"].is_behind


def test_deleting_offsets_affects_only_named_partitions_that_have_one(admin):
    expected = [
        {"topic": "t", "partition": 0, "committed": 60},
        {"topic": "t", "partition": 2, "committed": 110},
    ]
    assert run("delete-offsets", "old", "t", "--dry-run") == expected and not admin.asked
    assert run("delete-offsets", "old", "t:1", "--yes") == [] and not admin.asked
    assert run("delete-offsets", "old", "t:0", "t:1", "--yes") == expected[:1]
    assert admin.asked == [("delete offsets", "old", [("t", 0)])]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["g", "t"], "is subscribed to t"),
        (["olt", "t"], "did you mean 'old'?"),
        (["old"], "Missing argument"),
    ],
)
def test_offsets_that_cannot_be_deleted_are_reported(admin, arguments, message):
    result = streamctl("group", "delete-offsets", *arguments, "--yes")
    assert result.exit_code and message in result.stderr and not admin.asked


@pytest.mark.parametrize(
    ("state", "task"), [(GROUP_RECONCILING, "rejoined"), (GROUP_ASSIGNING, "sent the assignment")]
)
def test_explain_names_the_member_that_holds_up_a_classic_rebalance(admin, state, task):
    slow, new = (
        member(f"app-{digit * 36}", client_id="app", session_timeout_ms=45_000, silent_ms=9_000)
        for digit in "12"
    )
    classic = ClassicGroupInfo(
        waiting_ms=20_000,
        rebalance_timeout_ms=300_000,
        awaited_members=[slow.member_id],
        rebalance_reason="b joined",
    )
    admin.groups["k"] = GroupInfo(
        group="k", state=state, protocol_type="consumer", members=[slow, new], classic=classic
    )
    (cause,) = run("explain", "k")["causes"]
    assert (cause["kind"], cause["name"]) == ("rebalance", "app/11111111")
    assert cause["problem"].startswith(f"has not {task}") and cause["problem"].endswith("when b joined")
    assert run("describe", "k")["type"] == "classic:consumer"
