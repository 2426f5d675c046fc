"""`streamctl acl`: list, add, remove and check access rules."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from streamctl import completion
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    F,
    Invocation,
    cluster_options,
    dry_run_option,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.reports.access import acls_table
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamkeep import Acl, Admin

_RULES_PER_REQUEST = 1_000
_RESOURCE_OPTIONS = "--topic, --group, --transactional-id, --subject or --cluster"
_EVERY_RESOURCE = "--topic '*' --group '*' --transactional-id '*' --subject '*'"


def _resource_options(function: F) -> F:
    for option in (
        click.option("--cluster", is_flag=True, help="The cluster itself."),
        click.option("--subject", multiple=True, metavar="NAME", help="A subject of the schema registry."),
        click.option("--transactional-id", multiple=True, metavar="ID", help="A transactional id."),
        click.option("--group", multiple=True, metavar="NAME", help="A consumer group."),
        click.option(
            "--topic", multiple=True, metavar="NAME", shell_complete=completion.topics, help="A topic."
        ),
    ):
        function = option(function)
    return function


def _rule_options(function: F) -> F:
    for option in (
        click.option(
            "--host",
            default="*",
            metavar="ADDRESS",
            help="Apply the rule only to clients at this IP address or CIDR network.",
        ),
        click.option("--deny", is_flag=True, help="Deny the operations, even if other rules allow them."),
        click.option("--prefix", is_flag=True, help="Treat the resource names as prefixes."),
        click.option(
            "--role",
            metavar="NAME|FILE",
            help="Instead of operations: a built-in role, such as reader or writer, or a role file.",
        ),
        click.option(
            "--operation",
            "operations",
            multiple=True,
            metavar="NAME,...",
            help="read, write, create, delete, alter, describe, describe-configs, alter-configs, "
            "cluster-action, idempotent-write, all, or export-users, which all does not allow.",
        ),
    ):
        function = option(function)
    return _resource_options(function)


@click.group(cls=NounGroup)
def acl() -> None:
    """List, add, remove and check access rules."""


@acl.command("list")
@click.argument("principal", required=False)
@_resource_options
@cluster_options
@pass_invocation
def list_(invocation: Invocation, /, *, principal: str | None, **resources: Any) -> None:
    """List all rules, or those that apply to a principal or to resources, wildcards and prefixes included."""
    from streamctl.connection import ask
    from streamkeep.admin.access import stored_acls
    from streamkeep_common.authorization.authorizer import covers_name, leaves_out
    from streamkeep_common.authorization.validation import check_principal
    from streamkeep_common.image.access import acl_from_record, wide_stars_in

    names = _names(**resources)
    if principal is not None:
        with usage_errors():
            check_principal(principal)
    stored = ask(invocation, lambda cluster: stored_acls(cluster.client))
    rules, wide_stars = [*map(acl_from_record, stored)], wide_stars_in(stored)

    def applies(rule: Acl) -> bool:
        asked = names[rule.resource_type]
        return any(covers_name(rule, name) and not leaves_out(rule, name, wide_stars) for name in asked)

    if principal is not None:
        rules = [each for each in rules if each.principal in (principal, "User:*")]
    if any(names.values()):
        rules = [*filter(applies, rules)]
    _show(invocation, rules)


@acl.command()
@click.argument("principal")
@_rule_options
@dry_run_option
@cluster_options
@pass_invocation
def add(invocation: Invocation, /, *, dry_run: bool, **selection: Any) -> None:
    """Add a rule for each operation and resource, or those of a role.

    \b
    streamctl acl add User:shop --role writer --topic orders
    streamctl acl add User:bi --operation read --topic sales. --prefix
    streamctl acl add Group:oidc:sales --role reader --topic orders
    streamctl acl add 'User:*' --operation delete --topic '*' --deny

    The name '*' matches every resource, and 'User:*' every user. A rule that allows on the topic '*' leaves
    out the cluster's own topics, which start with __. Rules take effect within a second.
    """
    from streamctl.connection import ask

    rules = _rules(**selection)
    added = ask(invocation, lambda cluster: cluster.admin.add_acls(rules, validate_only=dry_run))
    _show(invocation, rules)
    existing = f"; {len(rules) - len(added)} already existed" if len(added) < len(rules) else ""
    note(f"{'Would add' if dry_run else 'Added'} {counted(len(added), 'rule')}{existing}.")
    if [(each.deny, each.operation, each.resource_type) for each in rules] == [(True, "all", "cluster")]:
        note(f"This rule covers no topic or group. To deny everything, add: {_EVERY_RESOURCE}")


@acl.command()
@click.argument("principal")
@_rule_options
@click.option("--all", "everything", is_flag=True, help="Remove every rule of the principal.")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def remove(
    invocation: Invocation, /, *, principal: str, everything: bool, yes: bool, dry_run: bool, **selection: Any
) -> None:
    """Remove the rules that `add` creates with the same options. Asks for confirmation on a terminal.

    If one of them does not exist, the others are removed and the exit code is 3. Removing a role keeps
    the right to read the schemas of a topic that the principal may still read or write.
    """
    from streamctl.connection import ask

    if everything and any(value and value != "*" for value in selection.values()):
        raise click.UsageError("--all takes no other options that select rules")
    named = [] if everything else _rules(principal=principal, **selection)
    rules = ask(invocation, lambda cluster: cluster.admin.list_acls())
    own = [each for each in rules if each.principal == principal]
    found = own if everything else _selected(own, named, selection)
    if found:
        _confirm_and_remove(invocation, principal, found, among=rules, yes=yes, dry_run=dry_run)
    # This comes last, so that a mistake in one rule does not leave the others in force.
    missing = _missing(own, named, selection)
    if missing or not found:
        message = f"there is no rule {missing or f'for {principal!r}'}; `streamctl acl list` shows the rules"
        raise CommandError(message, ExitCode.NOT_FOUND)


@acl.command()
@click.argument("principal")
@click.argument("operation")
@_resource_options
@click.option("--host", default="", metavar="ADDRESS", help="The IP address that the client comes from.")
@click.option(
    "--member-of", "groups", multiple=True, metavar="Group:NAME", help="A group in the principal's token."
)
@cluster_options
@pass_invocation
def check(
    invocation: Invocation,
    /,
    *,
    principal: str,
    operation: str,
    host: str,
    groups: Sequence[str],
    **resources: Any,
) -> None:
    """Check whether a principal may perform an operation, and show the deciding rule. Exits with 1 if not.

    Without --host, the result is "depends" if the client's address matters, which also exits with 1.

    \b
    streamctl acl check User:shop write --topic orders
    """
    from streamctl.connection import ask
    from streamctl.reports.access_check import answer_access
    from streamkeep_common.authorization.validation import check_attempt
    from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest

    asked = [(kind, name) for kind, names in _names(**resources).items() for name in names]
    if len(asked) != 1:
        raise click.UsageError(f"give exactly one {_RESOURCE_OPTIONS}")
    with usage_errors():
        check_attempt(principal, host, operation, *asked[0], groups=groups)
    ((kind, name),) = asked
    attempt = CheckAccessRequest(
        principal=principal, host=host, operation=operation, resource_type=kind, name=name, groups=groups
    )
    answer = ask(invocation, lambda cluster: answer_access(cluster, attempt))
    for warning in answer.warnings:
        note(f"Warning: {warning}")
    table = Table(("RESULT", "REASON"), [(answer.result, answer.reason)])
    emit(invocation, {"allowed": answer.allowed, "reason": answer.reason}, table)
    if not answer.allowed:
        raise click.exceptions.Exit(ExitCode.FAILED)


def _names(
    *,
    topic: Sequence[str],
    group: Sequence[str],
    transactional_id: Sequence[str],
    subject: Sequence[str],
    cluster: bool,
) -> dict[str, Sequence[str]]:
    """Return the names given to --topic and the other resource options, by ACL resource type."""
    return {
        "topic": topic,
        "group": group,
        "transactional-id": transactional_id,
        "subject": subject,
        "cluster": [""] * cluster,
    }


def _rules(
    *,
    principal: str,
    operations: Sequence[str],
    role: str | None,
    prefix: bool,
    deny: bool,
    host: str,
    **resources: Any,
) -> list[Acl]:
    from streamctl.commands.acl.roles import role_acls
    from streamkeep import Acl
    from streamkeep_common.authorization.validation import check_acl

    names = _names(**resources)
    if bool(operations) == bool(role) or (role and deny):
        raise click.UsageError("give either --operation, with or without --deny, or --role")
    with usage_errors():
        rules = (
            role_acls(role, principal, names, prefix=prefix, host=host)
            if role
            else [
                Acl(principal, operation, kind, name, prefix and kind != "cluster", deny, host)
                for kind in names
                for name in names[kind]
                for operation in ",".join(operations).split(",")
            ]
        )
        for each in rules:
            check_acl(each)
    if not rules:
        raise click.UsageError(f"give at least one {_RESOURCE_OPTIONS}")
    return list(dict.fromkeys(rules))


def _selected(own: list[Acl], named: Sequence[Acl], selection: Mapping[str, Any]) -> list[Acl]:
    """Return those of a principal's rules that the options of `remove` select."""
    found = [each for each in own if each in named]
    if selection["role"] and any(each.resource_type == "topic" for each in named):
        return _without_shared(found, own, selection["subject"])
    return found


def _confirm_and_remove(
    invocation: Invocation, principal: str, found: list[Acl], *, among: list[Acl], yes: bool, dry_run: bool
) -> None:
    """Remove the rules that were `found`. What that does depends on all rules of the cluster (`among`)."""
    from streamctl.commands.acl.consequences import consequences
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import access_facts

    for warning in ask(invocation, lambda cluster: consequences(cluster, among, found)):
        note(f"warning: {warning}")
    if not dry_run:
        shows = asking(invocation, access_facts)
        confirm_change(
            invocation, f"Remove {counted(len(found), 'rule')} of {principal}?", yes=yes, shows=shows
        )
    ask(invocation, lambda cluster: _remove_all(cluster.admin, found, dry_run=dry_run))
    _show(invocation, found)
    note(f"{'Would remove' if dry_run else 'Removed'} {counted(len(found), 'rule')}.")


def _missing(own: Sequence[Acl], named: Sequence[Acl], selection: Mapping[str, Any]) -> str:
    """List the rules that the options name, and that the principal should have had but did not."""
    from streamctl.commands.acl.roles import is_later_addition

    if selection["role"] and not selection["subject"]:  # An earlier version may have added the role.
        named = [each for each in named if not is_later_addition(each)]
    return ", ".join(f"`{each}`" for each in named if each not in own)


def _without_shared(of_role: list[Acl], own: Sequence[Acl], subjects: Sequence[str]) -> list[Acl]:
    """Leave out the rules on subjects that the principal's other rules need, unless --subject names them."""
    from streamctl.commands.acl.roles import schemas_needed_by

    needed = schemas_needed_by(set(own).difference(of_role))
    kept = [each for each in of_role if each in needed and each.name not in subjects]
    for each in kept:
        note(f"Keeping `{each}`, since another rule still allows its topic.")
    return [each for each in of_role if each not in kept]


async def _remove_all(admin: Admin, rules: Sequence[Acl], *, dry_run: bool) -> None:
    """Remove these ACL rules.

    Deny rules are removed last. Otherwise an allow rule that is about to be removed could briefly grant
    access that was denied.
    """
    ordered = sorted(rules, key=lambda each: each.deny)
    for start in range(0, len(ordered), _RULES_PER_REQUEST):
        await admin.remove_acls(ordered[start : start + _RULES_PER_REQUEST], validate_only=dry_run)


def _show(invocation: Invocation, rules: Sequence[Acl]) -> None:
    emit(invocation, [each._asdict() for each in rules], acls_table(rules))
