"""A minority of the machines is set aside by contrast, and returns once it has been well for a while."""

import random
from itertools import combinations, permutations

import pytest

from streamkeep_coordinator.triage.evidence import COORDINATOR, Patient
from streamkeep_coordinator.triage.verdicts import HOLD_S, MAX_HOLD_S, Triage
from streamkeep_proto.v1.metadata_pb2 import BROKEN_LINK, SLOW_DISK, SetAside
from streamkeep_proto.v1.vitals_pb2 import (
    CALL_ROUTE,
    CLOSED_RECORD_PORT,
    DOUBTFUL_DISK,
    DOUBTFUL_LINK,
    METADATA_ROUTE,
    RECORD_ROUTE,
    DiskVitals,
    LinkVitals,
    Vitals,
)

ROUND_S = 0.25


def disk(flush_ms, *, usual_ms=1, idle_ms=0, latest_ms=None):
    times_us = {"flush_us": flush_ms, "latest_flush_us": latest_ms or flush_ms, "usual_flush_us": usual_ms}
    return DiskVitals(path="/data", idle_ms=idle_ms, **{name: each * 1000 for name, each in times_us.items()})


class Bench:
    """Brokers that report what the test says. The last digit of an id names the machine."""

    def __init__(self, *brokers):
        self.triage, self.now = Triage(3.0), 0.0
        self.brokers = list(brokers or (1, 2, 3))
        self.cuts, self.marks, self.lags_ms, self.silent, self.more_links = {}, {}, {}, set(), {}
        self.disks = {each: [disk(1)] for each in self.brokers}
        self.verdicts_given = 0

    def cut(self, *links):
        self.cuts |= dict.fromkeys(links, self.now)

    def isolate(self, *brokers):
        self.cut(
            *(link for link in permutations(self.brokers, 2) if (link[0] in brokers) != (link[1] in brokers))
        )

    def run(self, seconds):
        """Return the brokers that are set aside afterwards."""
        for _ in range(round(seconds / ROUND_S)):
            self.now += ROUND_S
            self.last = self.triage.decide({each: self._patient(each) for each in self.brokers}, self.now)
            self.verdicts_given += sum(each is not None for each in self.last.changes.values())
            self.marks = {key: each for key, each in (self.marks | self.last.changes).items() if each}
        return set(self.marks)

    @property
    def doubts(self):
        return [(each.kind, list(each.broker_ids)) for each in self.last.doubts]

    def _patient(self, broker):
        links = [
            LinkVitals(
                broker_id=target,
                route=CALL_ROUTE if target else METADATA_ROUTE,
                waiting_ms=round(1000 * (self.now - since)),
            )
            for (source, target), since in self.cuts.items()
            if source == broker
        ]
        links += self.more_links.get(broker, [])
        vitals = Vitals(links=links, lag_ms=self.lags_ms.get(broker, 0), disks=self.disks[broker])
        heard_at = -10.0 if broker in self.silent else self.now
        return Patient(("", broker % 10), heard_at, vitals, self.marks.get(broker))


def test_a_broker_that_the_others_cannot_reach_is_set_aside_with_the_links_and_the_port():
    bench = Bench()
    bench.cut((2, 1), (3, 1))
    assert not bench.run(2.5)
    assert bench.run(0.75) == {1} and bench.marks[1].cause == BROKEN_LINK
    assert bench.marks[1].reason == (
        "broker 2 cannot reach broker 1 (gRPC port), broker 3 cannot reach broker 1 (gRPC port)"
    )
    assert bench.run(1) == {1} and not bench.doubts


@pytest.mark.parametrize("size", [2, 3, 4])
def test_whichever_links_break_at_most_a_minority_is_set_aside_and_it_explains_them_all(size):
    pairs = list(combinations(range(1, size + 1), 2))
    for links in (each for count in range(1, len(pairs) + 1) for each in combinations(pairs, count)):
        bench = Bench(*range(1, size + 1))
        bench.cut(*links)
        aside = bench.run(4)
        has_culprit = size > 2 and bool(set.intersection(*map(set, links)))
        assert len(aside) == has_culprit, links
        assert all(aside & set(each) for each in links) or bench.doubts[0][0] == DOUBTFUL_LINK


def test_two_machines_of_five_can_be_set_aside():
    bench = Bench(1, 2, 3, 4, 5)
    bench.isolate(1)
    bench.disks[2] = [disk(800)]
    assert bench.run(4) == {1, 2}


def test_minorities_count_machines_and_shards_share_a_verdict():
    bench = Bench(1, 11, 21, 31, 2, 3)
    bench.cut((2, 11), (3, 11))
    assert bench.run(4) == {1, 11, 21, 31}
    two_machines = Bench(1, 11, 21, 2)
    two_machines.isolate(2)
    assert not two_machines.run(10)


def test_the_other_end_takes_over_when_it_explains_more():
    bench = Bench()
    bench.cut((1, 2))
    assert bench.run(4) == {2}
    bench.cut((1, 3))
    assert bench.run(4) == {1}


@pytest.mark.parametrize("late", [(1, 3), (3, 1), (1, COORDINATOR)])
def test_one_late_answer_does_not_shift_the_blame_to_the_other_end(late):
    bench = Bench()
    bench.cut((1, 2))
    assert bench.run(4) == {2}
    bench.cut(late)
    bench.run(2)
    del bench.cuts[late]
    assert bench.run(2 * HOLD_S) == {2} and bench.verdicts_given == 1


def test_the_end_that_gets_no_metadata_is_the_one_to_go():
    bench = Bench()
    bench.cut((1, 2), (2, 1), (1, COORDINATOR))
    assert bench.run(4) == {1} and not bench.last.suspects_coordinator


def test_a_coordinator_that_most_machines_cannot_reach_blames_itself():
    bench = Bench()
    bench.cut((2, COORDINATOR), (3, COORDINATOR))
    assert not bench.run(4) and bench.last.suspects_coordinator


@pytest.mark.parametrize("silent", [1, 3])
def test_a_broker_without_heartbeats_is_neither_accused_nor_a_witness(silent):
    bench = Bench()
    bench.silent = {silent}
    bench.cut((2, 1))
    assert not bench.run(10)


def test_lag_at_either_end_excuses_a_late_answer_and_a_slow_flush():
    bench = Bench()
    bench.lags_ms[1], bench.disks[1] = 9_000, [disk(800)]
    bench.isolate(1)
    assert not bench.run(10)


def test_a_first_probe_gets_more_time():
    bench = Bench()
    bench.more_links[2] = [LinkVitals(broker_id=1, route=CALL_ROUTE, waiting_ms=5_900, is_new=True)]
    assert not bench.run(10)


def test_a_record_port_gets_time_to_fall_back_to_grpc():
    bench = Bench()
    for waiting_ms, aside in ((3_400, set()), (3_600, {1})):
        late = [LinkVitals(broker_id=1, route=RECORD_ROUTE, waiting_ms=waiting_ms)]
        bench.more_links = {2: late, 3: late}
        assert bench.run(3) == aside


def test_the_last_link_to_recover_from_an_outage_of_all_is_not_blamed():
    bench = Bench()
    bench.cut(*permutations((1, 2, 3), 2))
    bench.run(10)
    bench.cuts = {(1, 2): 0.0}
    assert not bench.run(6)
    assert bench.run(6) == {2}


def test_a_flapping_link_gets_one_verdict():
    bench = Bench()
    for _ in range(30):
        bench.isolate(1)
        bench.run(2.5)
        bench.cuts.clear()
        bench.run(2)
    assert set(bench.marks) == {1} and bench.verdicts_given == 1


def test_rare_hiccups_do_not_add_up():
    bench = Bench()
    for _ in range(10):
        bench.isolate(1)
        bench.run(2)
        bench.cuts.clear()
        bench.run(8)
    assert not bench.verdicts_given


def test_a_machine_returns_after_the_hold_which_doubles_with_each_relapse():
    bench = Bench()
    for hold_s in (HOLD_S, 60, 120, 240, 480, MAX_HOLD_S, MAX_HOLD_S):
        bench.isolate(1)
        assert bench.run(4) == {1} and bench.marks[1].hold_ms == 1000 * hold_s
        bench.cuts.clear()
        bench.run(12)  # until the links are forgiven
        bench.now += hold_s - 10
        assert bench.run(1) == {1} and not bench.run(10)


def test_one_degraded_directory_of_several_is_named():
    bench = Bench()
    bench.disks[1] = [disk(1), disk(800)]
    assert not bench.run(2.5)
    assert bench.run(1) == {1} and bench.marks[1].cause == SLOW_DISK
    assert "a flush of /data takes 800 ms, and at best took 1.0 ms" in bench.marks[1].reason


@pytest.mark.parametrize(
    ("disks", "doubted"),
    [
        pytest.param([disk(800)] * 3, [1, 2, 3], id="all are slow"),
        pytest.param([disk(800), disk(800), disk(1)], [1, 2], id="most are slow"),
        pytest.param([disk(800, usual_ms=700), disk(1), disk(1)], [1], id="it never was fast"),
        pytest.param([disk(190), disk(1), disk(1)], [], id="it stays under the limit"),
        pytest.param([disk(800, idle_ms=2_000), disk(1), disk(1)], [], id="the flushes are past"),
        pytest.param([disk(800), disk(1, latest_ms=800), disk(1)], [1], id="another follows"),
    ],
)
def test_a_slow_disk_without_contrast_is_at_most_a_doubt(disks, doubted):
    bench = Bench()
    bench.disks = {number: [each] for number, each in enumerate(disks, start=1)}
    assert not bench.run(10)
    assert bench.doubts == [(DOUBTFUL_DISK, [each]) for each in doubted]


def test_a_slow_disk_does_not_return_because_a_witness_is_away_or_its_past_is_forgotten():
    bench = Bench()
    bench.disks[1] = [disk(800)]
    bench.run(4)
    bench.brokers.remove(3)
    bench.disks[1] = [disk(150, usual_ms=150)]
    assert bench.run(2 * HOLD_S) == {1}
    bench.disks[1] = [disk(50)]
    assert not bench.run(HOLD_S + 1)


def test_a_broken_link_comes_before_another_machines_slow_disk():
    bench = Bench()
    bench.disks[2] = [disk(800)]
    assert bench.run(4) == {2}
    bench.isolate(1)
    assert bench.run(4) == {1} and bench.run(60) == {1}


def test_a_closed_record_port_is_only_a_doubt():
    bench = Bench()
    bench.more_links[2] = [LinkVitals(broker_id=1, route=RECORD_ROUTE, record_port_closed=True)]
    assert not bench.run(10) and bench.doubts == [(CLOSED_RECORD_PORT, [1])]
    assert bench.last.doubts[0].text.startswith("broker 2 could not connect to the record port of broker 1")
    bench.isolate(2)
    assert bench.run(4) == {2} and not bench.doubts, "a sick broker is no witness"


@pytest.mark.parametrize(("size", "aside"), [(3, {1}), (5, {1, 2})])
def test_an_operators_mark_stays_and_counts_towards_the_minority(size, aside):
    bench = Bench(*range(1, size + 1))
    bench.marks[1] = SetAside(manual=True)
    assert bench.run(2 * HOLD_S) == {1}
    bench.isolate(2)
    assert bench.run(5) == aside and bool(bench.doubts) == (size == 3)
    bench.cuts.clear()
    bench.isolate(1)
    assert bench.run(2 * HOLD_S) == {1} and bench.marks[1].manual and bench.doubts


@pytest.mark.parametrize("seed", range(20))
def test_the_invariants_hold_under_random_trouble(seed):
    rng, bench = random.Random(seed), Bench(*range(1, 4 + seed % 4), 11)
    bench.marks = {2: SetAside(manual=True)} if seed % 3 == 0 else {}
    for _ in range(15):
        bench.cuts.clear()
        bench.cut(*rng.sample(list(permutations([COORDINATOR, *bench.brokers], 2)), rng.randrange(3)))
        bench.disks = {each: [disk(rng.choice([1, 1, 1, 800]))] for each in bench.brokers}
        machines = {each % 10 for each in bench.run(rng.uniform(1, 15))}
        assert 2 * len(machines) < len(bench.brokers) - 1
