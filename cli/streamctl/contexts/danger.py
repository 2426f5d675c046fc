"""Asks for confirmation before destructive changes, more strictly for clusters marked as dangerous."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence

import click

from streamctl.context_file import config_path
from streamctl.contexts.target import Target, find_target
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_text
from streamctl.invocation import Invocation
from streamctl.previews import Facts, fingerprint, refuse_if_changed
from streamctl.ui.output import confirm, is_colourful, note

Shows = Callable[[], Facts]
"""Reads the facts on which a prompt rests."""


def confirm_change(invocation: Invocation, question: str, *, yes: bool, shows: Shows | None = None) -> None:
    """Ask the user to confirm a destructive change. Raises click.Abort if the user does not confirm.

    If the cluster's context is marked as dangerous, the user must type its name. Without a terminal, such a
    context requires --yes.

    Raises StalePreviewError if the facts that the prompt `shows` have changed by the time of the answer.
    """
    if shows is None or not is_asked(yes=yes):
        _ask(invocation, question, yes=yes)
        return
    shown = fingerprint(shows())
    _ask(invocation, question, yes=yes)
    refuse_if_changed(shown, shows(), advice="run the command again")


def is_asked(*, yes: bool) -> bool:
    """Return whether a confirmation will wait for the user's answer."""
    return not yes and _can_ask()


def _ask(invocation: Invocation, question: str, *, yes: bool) -> None:
    context = find_target(invocation).context
    if yes or context is None or not context.danger:
        confirm(question, yes=yes)
        return
    if not _can_ask():
        raise CommandError(
            f"context '{context.name}' is marked as dangerous, and there is no terminal for "
            "confirmation; pass --yes",
            ExitCode.USAGE,
        )
    answer = click.prompt(
        f"{escape_text(question)}\nType {_tag(context.name)} to continue",
        err=True,
        default="",
        show_default=False,
    )
    if answer != context.name:
        raise click.Abort


def require_confirmation(
    invocation: Invocation, question: str, *, yes: bool, shows: Shows | None = None
) -> None:
    """Like `confirm_change`, for a change whose extent the user has not named. It always needs an answer."""
    if not (yes or _can_ask()):
        raise CommandError(
            "there is no terminal for confirmation, so nothing was changed; pass --yes", ExitCode.USAGE
        )
    confirm_change(invocation, question, yes=yes, shows=shows)


def confirm_losses(
    invocation: Invocation, losses: Sequence[str], question: str, *, yes: bool, shows: Shows
) -> None:
    """Show which stored records a change would delete or strand, and require an answer if there are any."""
    for each in losses:
        note(each)
    if losses:
        require_confirmation(invocation, question, yes=yes, shows=shows)


def warn_of(invocation: Invocation, target: Target) -> None:
    """Show the warnings about the selected context, at most once per command.

    These are any misspelled keys in the context file and, on a terminal, the context's name if the user has
    marked it as dangerous.
    """
    if target.context is None or invocation.is_warned:
        return
    invocation.is_warned = True
    for text in target.misspelt:
        note(f"{config_path()}: {text}")
    if target.is_dangerous and sys.stderr.isatty():
        click.echo(f"context {_tag(target.context.name)}", err=True)


def _can_ask() -> bool:
    return sys.stdin.isatty()


def _tag(name: str) -> str:
    return click.style(name, fg="red", bold=True) if is_colourful(sys.stderr) else f"'{name}'"
