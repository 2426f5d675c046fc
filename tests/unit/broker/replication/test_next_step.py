"""What a replica may do, for every combination of its facts."""

from itertools import product

import pytest

from streamkeep_broker.replication.next_step import ReplicaFacts, Step, next_step

ALL_FACTS = [ReplicaFacts(*values) for values in product((False, True), repeat=len(ReplicaFacts._fields))]
REPAIRS = (Step.RESET, Step.CUT, Step.TAKE_OVER)


def facts_for(*steps):
    found = [facts for facts in ALL_FACTS if next_step(facts) in steps]
    assert found
    return found


def test_only_an_elected_replica_whose_log_is_ready_begins_to_lead():
    for facts in facts_for(Step.LEAD):
        assert facts.is_elected and not facts.must_not_lead and not facts.needs_cut
        assert facts.is_leading or not (facts.is_changing or facts.needs_takeover)


def test_no_replica_follows_before_its_cut_or_with_damage_that_could_rejoin_the_isr():
    for facts in facts_for(Step.FOLLOW):
        assert facts.has_leader and not (facts.is_elected or facts.needs_cut or facts.must_not_follow)


def test_no_repair_begins_on_a_log_that_is_changing_or_offline():
    assert not any(facts.is_changing or facts.is_offline for facts in facts_for(*REPAIRS))


def test_a_log_is_discarded_only_with_permission_and_while_there_is_a_leader_to_copy():
    assert all(each.may_be_reset and each.has_leader and not each.is_kept for each in facts_for(Step.RESET))


@pytest.mark.parametrize(("is_elected", "end"), [(True, [Step.TAKE_OVER, Step.LEAD]), (False, [Step.FOLLOW])])
def test_a_replica_that_needs_every_repair_gets_them_in_order_and_then_its_role(is_elected, end):
    facts = ReplicaFacts(
        has_leader=True, is_elected=is_elected, may_be_reset=True, needs_cut=True, needs_takeover=True
    )
    mended = dict(zip(REPAIRS, ("may_be_reset", "needs_cut", "needs_takeover"), strict=True))
    steps = [next_step(facts)]
    while steps[-1] in mended:
        facts = facts._replace(**{mended[steps[-1]]: False})
        steps.append(next_step(facts))
    assert steps == [Step.RESET, Step.CUT, *end]
