"""Random sets of ACLs, and the attempts that they decide."""

from streamkeep import Acl
from streamkeep_common.authorization.terms import CLUSTER, OPERATIONS

PATTERNS = [("*", False), ("orders", False), ("ord", False), ("ord", True), ("bill", True), ("check", True)]
NAMES = ["orders", "orders-eu", "ord", "billing", "other"]
HOSTS = ["127.0.0.1", "127.0.0.2"]


def random_rules(rng, principals, operations=OPERATIONS):
    rules = set()
    for _ in range(rng.randrange(1, 40)):
        kind = rng.choice(list(operations))
        pattern = ("", False) if kind == CLUSTER else rng.choice(PATTERNS)
        operation, host = rng.choice([*operations[kind], "all"]), rng.choice(["*", "*", *HOSTS])
        rules.add(Acl(rng.choice(principals), operation, kind, *pattern, rng.random() < 0.25, host))
    return sorted(rules)


def attempts(operations=OPERATIONS):
    return [
        ("User:a", host, operation, kind, name)
        for host in HOSTS
        for kind, known in operations.items()
        for operation in known
        for name in ([""] if kind == CLUSTER else NAMES)
    ]
