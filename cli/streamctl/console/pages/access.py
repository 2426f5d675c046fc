"""The console's page for ACLs, users and quotas, with forms to add, remove and check access rules."""

from __future__ import annotations

import re

from starlette.responses import HTMLResponse, Response

from streamctl.console.listing import Grid, Shown, url
from streamctl.console.routing import Done, Section, Values
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.access import acls_table, quotas_table
from streamctl.reports.access_check import answer_access
from streamkeep import Acl
from streamkeep._topics.denials import decision_on
from streamkeep.admin.access import acl_records, alter_acls
from streamkeep_common.authorization.exposure import widening_warnings
from streamkeep_common.authorization.terms import (
    CLUSTER,
    DESCRIBE,
    GRANTABLE_OPERATIONS,
    NOT_ENFORCED,
    OPERATIONS,
)
from streamkeep_common.authorization.validation import check_attempt
from streamkeep_proto.v1.authorization_pb2 import AlterAclsRequest, CheckAccessRequest

section = Section("Access", "/access", "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4")


@section.page("/access", "access.html")
async def access(visit: Visit) -> Values:
    admin = visit.cluster.admin
    acls, users, quotas = await admin.list_acls(), await admin.list_users(), await admin.list_quotas()
    table = visit.with_buttons(acls_table(acls), [_remove_button(each) for each in acls])
    return {
        "is_enforced": await _is_enforced(visit),
        "is_secured": visit.session.security.tls is not None,
        "resource_types": list(OPERATIONS),
        "operations": list(dict.fromkeys(each for known in GRANTABLE_OPERATIONS.values() for each in known)),
        "acls": visit.listing(table, "acls"),
        "users": visit.listing(
            Grid(("USER", "PRINCIPAL"), [(each, f"User:{each}") for each in users]), "users"
        ),
        "quotas": visit.listing(quotas_table(quotas), "quotas"),
    }


async def _is_enforced(visit: Visit) -> bool:
    """The cluster tells this only in its answer to a check."""
    attempt = CheckAccessRequest(principal="User:ANONYMOUS", operation=DESCRIBE, resource_type=CLUSTER)
    return NOT_ENFORCED not in (await decision_on(visit.cluster.client, attempt)).warnings


@section.route("GET", "/access/check")
async def check(visit: Visit) -> Response:
    asked, host = _acl(visit), visit.text("host").strip()
    groups = [each.strip() for each in re.split(r",\s*(?=Group:)", visit.text("groups")) if each.strip()]
    check_attempt(asked.principal, host, asked.operation, asked.resource_type, asked.name, groups=groups)
    attempt = CheckAccessRequest(
        principal=asked.principal,
        host=host,
        operation=asked.operation,
        resource_type=asked.resource_type,
        name=asked.name,
        groups=groups,
    )
    answer = await answer_access(visit.cluster, attempt)
    warnings = [each for each in answer.warnings if each != NOT_ENFORCED]  # The page says that.
    return HTMLResponse(visit.render("parts/decision.html", answer=answer, warnings=warnings))


@section.action("/access/add", shows=None)
async def add(visit: Visit) -> Done:
    acl = _acl(visit)
    response = await alter_acls(visit.cluster.client, AlterAclsRequest(add=acl_records([acl])))
    visit.notes.extend(each for each in response.warnings if each != NOT_ENFORCED)  # The page says that.
    is_new = bool(response.added)
    return Done(f"{'Added the rule' if is_new else 'This rule already existed'}: {acl}.", section.path)


@section.action("/access/remove", shows=None)
async def remove(visit: Visit) -> Done:
    acl = _acl(visit)
    others = set(await visit.cluster.admin.list_acls()) - {acl} if acl.deny else set()
    if not await visit.cluster.admin.remove_acls([acl]):
        raise CommandError(f"there is no rule `{acl}`", ExitCode.NOT_FOUND)
    visit.notes.extend(widening_warnings([acl], others))
    return Done(f"Removed the rule: {acl}.", section.path)


def _acl(visit: Visit) -> Acl:
    principal, operation, resource_type = map(visit.required, ("principal", "operation", "resource_type"))
    name = visit.text("name") if resource_type == CLUSTER else visit.required("name")
    is_prefix, is_denial = bool(visit.text("prefix")), bool(visit.text("deny"))
    return Acl(principal, operation, resource_type, name, is_prefix, is_denial, visit.text("host") or "*")


def _remove_button(acl: Acl) -> Shown:
    action = url("/access/remove", **{name: value for name, value in acl._asdict().items() if value})
    effect = ". Removing a denial widens access wherever another rule allows the same." if acl.deny else ""
    return Shown("Remove", action=action, question=f"Remove this rule? {acl}{effect}")
