"""Reports who gains access to records when they are copied to another topic, for which other ACLs hold."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.mirror import codes
from streamkeep_common.authorization.exposure import new_readers
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.findings import Finding
from streamkeep_common.image import Acl


async def exposure(
    client: Client, originals: Mapping[str, str], *, former: Sequence[Acl] = (), added: Sequence[Acl] = ()
) -> list[Finding]:
    """`originals` names, for each topic that gets a copy, the topic whose records these are.

    If they come from a backup, `former` has the ACLs that protected them, and `added` those that the cluster
    is about to get.
    """
    if not originals:
        return []
    try:
        acls = [*await ClusterAdmin(client).list_acls(), *added]
    except AuthorizationFailedError:
        return [codes.ACCESS_UNCHECKED(topic=each) for each in originals]
    return [
        codes.ACCESS_WIDENED(topic=copy, item=principal, original=original)
        for copy, original in originals.items()
        for principal in sorted(
            {each for rules in (acls, former) if rules for each in new_readers(original, rules, copy, acls)}
        )
    ]
