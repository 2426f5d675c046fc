"""`streamctl schema`: the options and help of its commands, which import their work when they run."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from streamctl.commands.schema.access import (
    chosen_registry,
    connected_registry,
    registry_options,
)
from streamctl.completion import topics as complete_topic
from streamctl.contexts.registry_flags import registry_flags
from streamctl.invocation import (
    F,
    Invocation,
    cluster_options,
    dry_run_option,
    names_output_option,
    output_option,
    pass_invocation,
    yes_option,
)
from streamctl.schema_terms import LEVELS, parse_reference
from streamctl.ui.command_groups import NounGroup

MODES = ("READWRITE", "READONLY", "IMPORT")

_NUMBER = click.IntRange(min=1, max=2**31 - 1)
_FILE = click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path)


def _references(
    _context: click.Context, _parameter: click.Parameter, texts: tuple[str, ...]
) -> tuple[tuple[str, str, int], ...]:
    try:
        return tuple(map(parse_reference, texts))
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _file_options(command: F) -> F:
    kind = click.option(
        "--type",
        "kind",
        type=click.Choice(("avro", "protobuf", "json"), case_sensitive=False),
        help="The schema's format.  [default: avro for .avsc, protobuf for .proto, json if it has $schema]",
    )
    references = click.option(
        "--reference",
        "references",
        multiple=True,
        callback=_references,
        metavar="NAME=SUBJECT:N",
        help="The type, import or $ref NAME is version N of SUBJECT; may be repeated.",
    )
    return kind(references(command))


def _options(command: F) -> F:
    return registry_options(output_option(command))


@click.group(cls=NounGroup)
def schema() -> None:
    """Register, check, compare and move the schemas of a schema registry.

    The commands use the context's registry, which may be any that has Confluent's REST API. A subject is the
    history of one schema, by convention TOPIC-value or TOPIC-key.
    """


@schema.command("list")
@click.argument("subject", required=False)
@click.option("--deleted", is_flag=True, help="Include soft-deleted subjects and versions.")
@registry_options
@names_output_option
@pass_invocation
def list_(invocation: Invocation, /, **asked: Any) -> None:
    """List the subjects with their latest versions, or all versions of SUBJECT."""
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import viewing

        viewing.list_versions(invocation, registry, **asked)


@schema.command()
@click.argument("subject", required=False)
@click.option("--version", type=_NUMBER, metavar="N", help="The version.  [default: the latest]")
@click.option(
    "--id", "schema_id", type=_NUMBER, metavar="ID", help="The schema with this id, as in a record."
)
@_options
@pass_invocation
def get(invocation: Invocation, /, **asked: Any) -> None:
    """Print a schema. Its id, version and references go to stderr.

    \b
    streamctl schema get orders-value > order.avsc
    streamctl schema get --id 7
    """
    if (asked["subject"] is None) == (asked["schema_id"] is None) or (
        asked["schema_id"] and asked["version"]
    ):
        raise click.UsageError("give either SUBJECT, optionally with --version, or --id")
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import viewing

        viewing.show(invocation, registry, **asked)


@schema.command()
@click.argument("subject")
@click.argument("file", type=_FILE)
@_file_options
@click.option("--normalize", is_flag=True, help="Ignore differences of formatting and order.")
@_options
@pass_invocation
def register(invocation: Invocation, /, **asked: Any) -> None:
    """Add the schema in FILE to SUBJECT, unless it has it already. With `-`, read stdin.

    \b
    streamctl schema register orders-value order.avsc
    streamctl schema register bills-value bill.proto \\
      --reference money.proto=money:1
    """
    with connected_registry(invocation, is_slow=True) as registry:
        from streamctl.commands.schema import changing

        changing.register(invocation, registry, **asked)


@schema.command()
@click.argument("subject")
@click.argument("file", type=_FILE)
@_file_options
@click.option(
    "--version", type=_NUMBER, metavar="N", help="Compare only with this version, not as `register` would."
)
@_options
@pass_invocation
def check(invocation: Invocation, /, **asked: Any) -> None:
    """Check whether SUBJECT would accept the schema in FILE, without registering it.

    Exits with 10 if the schema is incompatible, with 1 if it is invalid, and with 4 if the registry cannot be
    reached. A valid schema for a new subject is compatible.
    """
    with connected_registry(invocation, is_slow=True) as registry:
        from streamctl.commands.schema import changing

        changing.check(invocation, registry, **asked)


@schema.command()
@click.argument("subject")
@click.argument("old", type=_NUMBER, required=False)
@click.argument("new", type=_NUMBER, required=False)
@click.option("--file", type=_FILE, help="Compare with the schema in this file, instead of version NEW.")
@_file_options
@_options
@pass_invocation
def diff(invocation: Invocation, /, **asked: Any) -> None:
    """Show how version NEW of SUBJECT differs from version OLD.

    By default, NEW is the latest version and OLD the one before. With --file, OLD is the latest.
    """
    if asked["file"] and asked["new"]:
        raise click.UsageError("NEW and --file cannot be used together")
    if not asked["file"] and (asked["kind"] or asked["references"]):
        raise click.UsageError("--type and --reference require --file")
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import viewing

        viewing.diff(invocation, registry, **asked)


@schema.command()
@click.argument("subject")
@click.option("--version", type=_NUMBER, metavar="N", help="Delete only this version.")
@click.option(
    "--permanent", is_flag=True, help="Remove the schemas, so that their records cannot be decoded."
)
@dry_run_option
@yes_option
@_options
@pass_invocation
def delete(invocation: Invocation, /, **asked: Any) -> None:
    """Delete a subject or one version.

    Without --permanent this is a soft deletion: the ids stay readable, and so do the records that have them.
    """
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import changing

        changing.delete(invocation, registry, **asked)


def _setting_options(choices: tuple[str, ...], metavar: str) -> Callable[[F], F]:
    choice = click.Choice(choices, case_sensitive=False)
    set_ = click.option("--set", "value", type=choice, metavar=metavar, help=f"{', '.join(choices)}.")
    unset = click.option("--unset", is_flag=True, help="Make SUBJECT follow the registry's setting again.")
    return lambda command: click.argument("subject", required=False)(set_(unset(command)))


def _check_setting(asked: dict[str, Any]) -> None:
    if asked["unset"] and (asked["value"] or asked["subject"] is None):
        raise click.UsageError("--unset requires SUBJECT, and cannot be used with --set")


@schema.command()
@_setting_options(LEVELS, "LEVEL")
@_options
@pass_invocation
def config(invocation: Invocation, /, **asked: Any) -> None:
    """Show or set the compatibility level of SUBJECT, or else of the whole registry.

    BACKWARD: the new schema can read data of the previous version. FORWARD: the previous version can read
    data of the new schema. FULL: both. The TRANSITIVE levels compare with every version.
    """
    _check_setting(asked)
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import changing

        changing.config(invocation, registry, **asked)


@schema.command()
@_setting_options(MODES, "MODE")
@click.option("--force", is_flag=True, help="Set IMPORT although there are schemas already.")
@_options
@pass_invocation
def mode(invocation: Invocation, /, **asked: Any) -> None:
    """Show or set the mode of SUBJECT, or else of the whole registry.

    READONLY refuses changes. IMPORT accepts only schemas that bring their own ids, and does not check their
    compatibility; `schema import` sets it when needed.
    """
    _check_setting(asked)
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import changing

        changing.mode(invocation, registry, **asked)


@schema.command()
@click.argument("topic", shell_complete=complete_topic)
@click.option("--keys", is_flag=True, help="The keys must have a schema too.")
@click.option("--since", metavar="TIME", help="Only records from this time on, as for `consume`.")
@click.option(
    "--limit", type=click.IntRange(min=0), default=100, show_default=True, help="List this many problems."
)
@registry_flags
@cluster_options
@pass_invocation
def verify(invocation: Invocation, /, **asked: Any) -> None:
    """Decode the records of TOPIC, and list the offsets of those that do not fit a registered schema.

    Brokers do not validate records. This reads the committed ones up to the current end, accepts tombstones,
    and exits with 10 if any is invalid. If the registry fails, it exits with 4 and judges no record.
    """
    registry = chosen_registry(invocation)
    from streamctl.commands.schema.verifying import verify_topic

    verify_topic(invocation, registry, **asked)


@schema.command("import")
@click.option(
    "--from", "source", required=True, metavar="URL|FILE", help="A registry, or a file from `schema export`."
)
@click.option("--from-user", metavar="NAME", help="Log in to that registry as this user.")
@click.option("--from-password-file", metavar="FILE", help="The file with that user's password.")
@click.option("--from-token-file", metavar="FILE", help="The file with a bearer token for that registry.")
@click.option("--from-ca-file", metavar="FILE", help="CA certificates to trust for that registry.")
@click.option("--skip-settings", is_flag=True, help="Do not copy or compare compatibility levels and modes.")
@dry_run_option
@yes_option
@_options
@pass_invocation
def import_(invocation: Invocation, /, **asked: Any) -> None:
    """Copy another registry into this one, keeping every id and version.

    It copies soft-deleted versions, compatibility levels and the subjects' modes too, and never changes the
    source. Repeat it until the cutover. While it copies, this registry is in the mode IMPORT.

    It ends by comparing every version and id, and exits with 10 if anything differs or could not be read. If
    an id or a version already means something else here, it changes nothing. The source gets only the
    credentials of the --from options.
    """
    with connected_registry(invocation, is_slow=True) as registry:
        from streamctl.commands.schema import moving

        moving.import_schemas(invocation, registry, **asked)


@schema.command()
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@_options
@pass_invocation
def export(invocation: Invocation, /, **asked: Any) -> None:
    """Write all subjects, versions and settings to FILE, for `schema import`.

    If anything cannot be read, the command fails and leaves FILE as it was.
    """
    with connected_registry(invocation) as registry:
        from streamctl.commands.schema import moving

        moving.export_schemas(invocation, registry, **asked)
