"""Who gains access to a copy, judged by asking the authorizer about every possible caller."""

import random
from itertools import product

from streamkeep import Acl
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.exposure import new_readers, unblocked_by

PRINCIPALS = ("User:a", "User:b", "User:*", "Group:g", "Group:h")
PATTERNS = (("t", False), ("t", True), ("t.copy", False), ("t.", True), ("*", False))
NETWORKS = ("*", "*", "10.0.0.0/8", "10.0.0.1", "::1")
CALLERS = list(
    product(
        ("User:a", "User:b", "User:other"),
        ("10.0.0.1", "10.0.0.2", "::1", "192.0.2.1"),
        map(frozenset, ((), ("Group:g",), ("Group:h",), ("Group:g", "Group:h"))),
    )
)


def readers(acls, topic):
    rules = Authorizer({name: [each for each in acls if each.principal == name] for name in PRINCIPALS})
    return {it for it in CALLERS if rules.decide(*it[:2], "read", "topic", topic, it[2]).allowed}


def test_every_caller_who_gains_access_is_named_and_every_name_has_such_a_caller():
    pick = random.Random(1).choice
    for _ in range(1_000):
        acls = [
            Acl(
                pick(PRINCIPALS),
                pick(("read", "all", "write")),
                "topic",
                *pick(PATTERNS),
                pick((True, False)),
                pick(NETWORKS),
            )
            for _ in range(pick(range(8)))
        ]
        gaining = [
            {"User:*", user, *groups} for user, _, groups in readers(acls, "t.copy") - readers(acls, "t")
        ]
        named = set(new_readers("t", acls, "t.copy", acls))
        assert all(named & each for each in gaining) and named <= set().union(*gaining), acls


def allowed(acls):
    rules = Authorizer({name: [each for each in acls if each.principal == name] for name in PRINCIPALS})
    attempts = product(CALLERS, ("read", "describe", "create"), ("t", "t.copy", "t.x", "tx", "u"))
    return {it for it in attempts if rules.decide(*it[0][:2], it[1], "topic", it[2], it[0][2]).allowed}


def test_removing_a_denial_names_a_rule_exactly_if_some_caller_gains_access():
    pick = random.Random(1).choice

    def rule(*, deny):
        operation = pick(("read", "all", "describe", "create"))
        return Acl(pick(PRINCIPALS), operation, "topic", *pick(PATTERNS), deny, pick(NETWORKS))

    for _ in range(120):
        staying = [rule(deny=pick((True, False, False))) for _ in range(pick(range(6)))]
        staying += [Acl(pick(PRINCIPALS), "create", "cluster")] * pick((0, 0, 1))
        denial = rule(deny=True)
        assert bool(unblocked_by(denial, staying)) == (allowed(staying) != allowed([*staying, denial]))
