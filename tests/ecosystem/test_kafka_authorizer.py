"""Random ACLs decide as in Kafka's StandardAuthorizer, apart from the differences that the guide lists."""

import random
import subprocess
from pathlib import Path

from streamkeep import Acl
from streamkeep_common.authorization.terms import OPERATIONS
from tests.integration.authorization.random_rules import attempts, random_rules
from tests.integration.authorization.test_acls import authorizer_of
from tests.support.kafka.java import KAFKA, needs_kafka_tools

pytestmark = needs_kafka_tools

SHARED = {kind: known for kind, known in OPERATIONS.items() if kind != "subject"}


def as_documented(acls):
    """Yield the rules, and those that Kafka needs besides to make up for the documented differences."""
    for acl in acls:
        yield acl
        if acl.operation in ("describe", "alter"):
            yield acl._replace(operation=f"{acl.operation}-configs")
        if acl.operation in ("read", "write", "delete") and not acl.deny:
            yield acl._replace(operation="describe-configs")


def line(verb, acl):
    kind, operation = (each.upper().replace("-", "_") for each in (acl.resource_type, acl.operation))
    resource = f"{kind} {acl.name or 'kafka-cluster'} {'PREFIXED' if acl.prefix else 'LITERAL'}"
    return f"{verb} {resource} {acl.principal} {acl.host} {operation} {'DENY' if acl.deny else 'ALLOW'}"


def test_random_rules_decide_as_in_kafka():
    lines, ours = [], []
    for seed in range(500):
        acls = random_rules(random.Random(seed), ["User:a", "User:b", "User:*"], SHARED)
        lines += ["clear", *(line("add", each) for each in sorted(set(as_documented(acls))))]
        # Kafka's CreateTopics handler, and not its authorizer, falls back to `create` on the cluster.
        by_kind = {kind: authorizer_of([it for it in acls if it.resource_type == kind]) for kind in SHARED}
        for principal, host, operation, kind, name in attempts(SHARED):
            lines.append(line("ask", Acl(principal, operation, kind, name, host=host)))
            ours.append(
                (seed, lines[-1], by_kind[kind].decide(principal, host, operation, kind, name).allowed)
            )
    command = KAFKA.command(str(Path(__file__).with_name("Decide.java")))
    theirs = subprocess.check_output(command, input="\n".join(lines), text=True).split()

    assert set(theirs) == {"ALLOWED", "DENIED"}
    assert [
        each for each, result in zip(ours, theirs, strict=True) if each[-1] != (result == "ALLOWED")
    ] == []
