"""What a failover, a failback and a switchover decide from their facts, and what a link stores of them."""

import random

import pytest

from streamkeep import TopicPartition
from streamkeep.mirror import MirrorOperationError, codes
from streamkeep.mirror.comparison.stored import MAX_OF_A_KIND, stored_findings, to_stored
from streamkeep.mirror.logs.diverged import Tail
from streamkeep.mirror.operations.plans import judge_switchover
from streamkeep.mirror.operations.truncation import Divergence, MirrorLog, plan_demotion, plan_promotion
from streamkeep.mirror.progress.state import LinkState
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, CUT_RESTART, CUT_TAIL, TOPIC_MIRROR, MirrorBranch
from streamkeep_proto.v1.mirror_state_pb2 import MirrorCheckpoint, StoredComparison, StoredFinding
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint

T0 = TopicPartition("t", 0)


def topic(promoted_at=None, **settings):
    settings = {"cleanup_policy": "delete", "delete_retention_ms": "1000", "tier": "off"} | settings
    found = TopicInfo(
        name="t", partitions=[{}], settings=[{"name": k, "value": v} for k, v in settings.items()]
    )
    if promoted_at is not None:
        found.mirror.branches.add(offset=10)
        found.mirror.promotions.add(offset=promoted_at)
    return found


def offsets_by_code(plan):
    return {each.code: each.offsets for each in plan.findings}


@pytest.mark.parametrize(
    ("point", "whole_until", "stable", "findings"),
    [
        (PartitionPoint(stable_offset=8, end_offset=10), 20, 18, {}),
        (PartitionPoint(stable_offset=8, end_offset=10), 15, 8, {"records-cut": range(15, 20)}),
        (PartitionPoint(stable_offset=30, end_offset=30), 20, 18, {"point-short": range(20, 30)}),
        (None, 20, 18, {"point-short": None}),
    ],
)
def test_a_promotion_branches_where_transactions_are_still_whole(point, whole_until, stable, findings):
    plan = plan_promotion(MirrorLog(T0, 18, 20, MirrorCheckpoint(), point, whole_until, Tail(whole_until)))
    assert (plan.branch.offset, plan.branch.stable_offset, offsets_by_code(plan)) == (
        whole_until,
        stable,
        findings,
    )


USUAL = Divergence(
    partition=T0,
    old=topic(),
    live=topic(1_000),
    old_log=range(15),
    live_log=range(1_005),
    old_compacted_end=0,
    live_compacted_end=0,
    branch=MirrorBranch(offset=10, stable_offset=8),
    common_end=10,
    tail=Tail(10),
    age_ms=0,
    is_undone=False,
)
COMPACTED = {"old": topic(cleanup_policy="compact"), "live": topic(1_000, cleanup_policy="compact")}
UNDONE = {"is_undone": True, "old": topic(1_000), "old_log": range(1_005), "old_compacted_end": 1_000}
UNCUT = COMPACTED | {"old_log": range(10), "branch": MirrorBranch(offset=10, stable_offset=10)}
RECOPIED = {"recopy": range(8, 10)}


@pytest.mark.parametrize(
    ("facts", "cut", "kept", "findings"),
    [
        ({}, (CUT_DIVERGED, 10), 10, {}),
        ({"old_log": range(10)}, None, 10, {}),
        (COMPACTED, (CUT_DIVERGED, 8), 8, RECOPIED | {"recopy-possible": range(8)}),
        ({"old": topic(tier="on")}, (CUT_DIVERGED, 8), 8, RECOPIED),
        (UNCUT, None, 10, {}),
        (UNCUT | {"age_ms": 501}, None, 10, {"recopy-possible": range(10)}),
        (UNCUT | {"live_compacted_end": 11}, None, 10, {"recopy-possible": range(10)}),
        (
            COMPACTED | {"old_compacted_end": 12},
            (CUT_DIVERGED, 8),
            0,
            {"recopy": range(10), "records-compacted": range(10, 15)},
        ),
        ({"old_log": range(12, 15)}, (CUT_RESTART, 0), 12, {"records-expired": range(10, 12)}),
        (UNDONE, (CUT_TAIL, 10), 10, {"offsets-reused": range(10, 1_005)}),
    ],
)
def test_a_demotion_keeps_only_what_both_logs_surely_share(facts, cut, kept, findings):
    plan = plan_demotion(found := USUAL._replace(**facts))
    assert (plan.cut and (plan.cut.kind, plan.cut.offset), plan.change.kept_offset) == (cut, kept)
    assert offsets_by_code(plan) == findings | (
        {"records-cut": range(kept, found.old_log.stop)} if cut else {}
    )


def test_every_offset_that_a_demotion_removes_is_saved_copied_again_or_reported():
    rng, kinds = random.Random(1), [{}, COMPACTED, UNDONE, {"old": topic(tier="on")}]
    for _ in range(2_000):
        start, start_when_read, end = sorted(rng.randrange(20) for _ in range(3))
        stable, common = sorted(rng.randint(0, end) for _ in range(2))
        found = USUAL._replace(**rng.choice(kinds))._replace(
            old_log=range(start, end),
            old_compacted_end=rng.choice([0, rng.randint(0, end)]),
            branch=MirrorBranch(offset=common, stable_offset=stable),
            common_end=common,
            tail=Tail(max(common, start_when_read)),
        )
        plan = plan_demotion(found)
        named, saved = offsets_by_code(plan), range(plan.tail.offset, end)
        explained = {*saved, *named.get("recopy", ()), *named.get("records-expired", ())}
        assert set(range(plan.change.kept_offset, end)) <= explained


@pytest.mark.parametrize(("promoted_at", "reused"), [(1_000, range(0)), (12, range(12, 15))])
def test_offsets_are_reused_only_beyond_the_gap(promoted_at, reused):
    assert plan_demotion(USUAL._replace(live=topic(promoted_at))).reused == reused


@pytest.mark.parametrize(
    ("findings", "compared", "refusal"),
    [
        ([codes.TOPIC_MISSING(topic="u"), codes.TIER_ENDS(topic="t")], ["t"], None),
        ([codes.GROUPS_HIDDEN(item=codes.LINK_USER, number=1)], ["t"], None),
        ([codes.GROUPS_HIDDEN(item="you", number=1)], ["t"], "groups-hidden"),
        ([codes.RECORDS_MISSING(topic="t", partition=0, offsets=range(9))], ["t"], "records-missing"),
        ([], ["t", "new"], "topic-not-copied"),
    ],
)
def test_a_switchover_refuses_only_what_it_would_make_worse(findings, compared, refusal):
    if refusal is None:
        assert {each.severity for each in judge_switchover(findings, compared, ["t"])} <= {"warning"}
        return
    with pytest.raises(MirrorOperationError, match=refusal) as refused:
        judge_switchover(findings, compared, ["t"])
    assert [each.code for each in refused.value.details] == [refusal]


def recalled(stored):
    state = LinkState(comparison=StoredComparison(time_ms=1, findings=stored))
    return stored_findings(state, {"t": TopicInfo(mirror={"state": TOPIC_MIRROR})})


def test_stored_findings_come_back_unless_their_topic_is_no_mirror_and_admit_omissions():
    many = [
        codes.GROUP_AHEAD(
            name="g", reset="t:0 --to-offset 0", group="g", topic="t", partition=it, offsets=range(3)
        )
        for it in range(99)
    ]
    found = recalled(to_stored([*many, codes.TIER_ENDS(topic="promoted")]))
    assert found == [*many[:MAX_OF_A_KIND], codes.FINDINGS_OMITTED(item="group-ahead")]


@pytest.mark.parametrize("code", ["of-a-later-release", "setting-differs"])
def test_a_stored_finding_that_this_release_cannot_word_keeps_its_code_and_severity(code):
    (found,) = recalled([StoredFinding(code=code, severity="error", topic="t")])
    assert (found.code, found.severity, "its own release" in found.text) == (code, "error", True)


def test_a_switchover_that_meets_a_new_mirror_asks_to_be_run_again():
    with pytest.raises(MirrorOperationError, match="Run the command again") as refusal:
        judge_switchover([], ["t", "new"], ["t"])
    assert [(each.code, each.topic) for each in refusal.value.details] == [("topic-not-copied", "new")]
