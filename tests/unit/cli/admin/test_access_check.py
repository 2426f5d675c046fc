"""An access check without an address says whether the address matters."""

import pytest

from streamctl.reports.access_check import AccessAnswer, from_any_address
from streamkeep import Acl
from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest


def rule(host, *, deny=False, operation="read", principal="User:eve"):
    return Acl(principal, operation, "topic", "t", deny=deny, host=host)


@pytest.mark.parametrize(
    ("general", "rules", "allowed"),
    [
        (False, [rule("127.0.0.1")], None),
        (False, [rule("::/0", principal="User:*")], None),
        (True, [rule("*"), rule("127.0.0.1", deny=True)], None),
        (False, [rule("10.0.0.0/8"), rule("10.0.0.0/16", deny=True)], None),
        (False, [rule("10.0.0.0/16"), rule("10.0.0.0/8", deny=True)], False),
        (False, [rule("127.0.0.1"), rule("*", deny=True)], False),
        (False, [rule("127.0.0.1", principal="User:bob")], False),
        (True, [rule("*"), rule("127.0.0.1", deny=True, operation="write")], True),
    ],
)
def test_the_answer_depends_on_the_address_only_if_some_address_changes_it(general, rules, allowed):
    attempt = CheckAccessRequest(principal="User:eve", operation="read", resource_type="topic", name="t")
    assert from_any_address(AccessAnswer(general, "why", []), attempt, rules, ()).allowed is allowed
