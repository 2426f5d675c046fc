"""A link that copies rules in several steps grants nothing in between that the source denies."""

from streamkeep import Acl
from streamkeep.mirror.copying.acls import ACLS_AT_A_TIME, next_changes

ALLOW = Acl("User:*", "read", "topic", "t")
DENY = Acl("Group:guests", "read", "topic", "t", deny=True)


def test_deny_rules_are_added_first_and_removed_last():
    many = [ALLOW._replace(principal=f"Group:{each}") for each in range(ACLS_AT_A_TIME)]
    replaced = DENY._replace(principal="User:guest")
    adding, removing = next_changes([*many, DENY], [replaced, ALLOW])
    assert DENY in adding and removing == [ALLOW]
    assert next_changes([DENY], [replaced, ALLOW]) == ([DENY], [ALLOW, replaced])
