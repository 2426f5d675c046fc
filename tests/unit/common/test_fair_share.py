"""A limit is shared so that no principal locks the others out."""

import random

import pytest

from streamkeep_common.security.fair_share import SERVERS, FairShare
from streamkeep_common.server.admission import descriptor_share


def leak(share, principal, amount=1):
    """Take until refused, and return how much that was."""
    before = share.held_by(principal)
    while share.admits(principal, amount):
        share.take(principal, amount)
    return share.held_by(principal) - before


def test_one_principal_alone_gets_exactly_the_limit_and_again_what_it_gives_back():
    share = FairShare(100)
    assert leak(share, "a") == 100
    share.release("a", 3)
    assert leak(share, "a") == 3


def test_each_further_leak_takes_only_half_of_what_is_left_of_the_reserve():
    share = FairShare(100, 16)
    assert [leak(share, each) for each in "abcdefg"] == [100, 8, 4, 2, 1, 1, 0]
    assert share.largest() == "a"


def test_a_large_principal_is_admitted_while_another_is_larger():
    share = FairShare(1_000, 16)
    share.take("b", 400)
    assert [leak(share, "a"), leak(share, "b")] == [600, 8]
    share.release("b", 8)
    assert [leak(share, "a"), leak(share, "b")] == [0, 8]


def test_servers_are_never_refused_or_named_and_leave_the_reserve_to_others():
    share = FairShare(10, 4)
    leak(share, "a")
    share.take(SERVERS, 50)
    assert share.admits(SERVERS) and share.largest() == "a" and leak(share, "b") == 2


@pytest.mark.parametrize("seed", range(10))
def test_nobody_is_refused_below_the_limit_and_clients_never_exceed_the_reserve(seed):
    rng, share, held = random.Random(seed), FairShare(60, 20), []
    for _ in range(2_000):
        principal, amount = rng.choice("aaaabbcdef"), rng.choice((1, 4))
        if held and rng.random() < 0.3:
            share.release(*held.pop(rng.randrange(len(held))))
        elif share.admits(principal, amount):
            share.take(principal, amount)
            held.append((principal, amount))
        else:
            assert share.total >= 60
        assert share.total == sum(amount for _, amount in held) <= 60 + 20 + 3


@pytest.mark.parametrize("limit", [256, 1_024, 4_096, 65_536, 1_048_576])
def test_connections_leave_descriptors_for_the_log_files_and_more(limit):
    files = min(1_000, limit // 2)
    share = descriptor_share(limit, files)
    assert 32 <= share.reserve <= share.limit
    assert share.limit + share.reserve + files <= limit - limit // 8
