"""Command groups that load their commands lazily and suggest corrections for unknown names.

A command's module is imported only when it runs or its own help is asked for, so that `--help` costs no
more than click itself.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import IO, TYPE_CHECKING, Any, NamedTuple

import click

from streamctl.errors import CommandError, ExitCode, as_command_error, did_you_mean, is_write_error
from streamctl.invocation import Invocation
from streamctl.ui import rpk
from streamctl.ui.stdio import close_stdout_quietly

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


WHOLE = 1_000
"""A length limit for command summaries that is high enough that click never truncates one."""
COMPLETION_VARIABLE = "_STREAMCTL_COMPLETE"
"""The environment variable that the shell completion script sets when it asks streamctl for completions."""


class LazyCommand(NamedTuple):
    """A command's location as `module:attribute`, and its summary for the group's help."""

    target: str
    summary: str

    def load(self) -> click.Command:
        module, _, attribute = self.target.partition(":")
        command = getattr(import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command


class NounGroup(click.Group):
    """A group that suggests a similar command for an unknown one."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not name.startswith("-") and self.get_command(ctx, name) is None:
            known = self.list_commands(ctx)
            offer = did_you_mean(name, known) or f"; `{ctx.command_path}` has {', '.join(known)}"
            if ours := rpk.COMMANDS.get(f"{_words(ctx)} {name}".strip()):
                offer = f"; did you mean `streamctl {ours}`?"
            ctx.fail(f"there is no command '{name}'{offer}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands with their whole summaries, which click would truncate to the terminal."""
        commands = [(name, self.get_command(ctx, name)) for name in self.list_commands(ctx)]
        with formatter.section("Commands"):
            formatter.write_dl(
                [(name, command.get_short_help_str(WHOLE)) for name, command in commands if command]
            )


class RootGroup(NounGroup):
    """The top-level `streamctl` group. It loads commands lazily, and turns exceptions into exit codes."""

    def __init__(self, *args: Any, sections: Mapping[str, Mapping[str, LazyCommand]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._sections = sections
        self.lazy = {name: command for section in sections.values() for name, command in section.items()}

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 (of the base class)
        return list(self.lazy)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        command = self.lazy.get(cmd_name)
        return None if command is None else command.load()

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, and only then the options."""
        width = max(map(len, self.lazy))
        for title, commands in self._sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), each.summary) for name, each in commands.items()])
        click.Command.format_options(self, ctx, formatter)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names without importing the commands."""
        from click.shell_completion import CompletionItem

        items = [CompletionItem(name, help=command.summary) for name, command in self.lazy.items()]
        named = [item for item in items if str(item.value).startswith(incomplete)]
        return named + click.Command.shell_complete(self, ctx, incomplete)

    def main(self, *args: Any, **extra: Any) -> Any:
        if not os.environ.get(COMPLETION_VARIABLE):
            return super().main(*args, **extra)
        from streamctl.ui.shells import register

        register()
        try:
            with _exit_codes(lambda: False):
                return super().main(*args, **extra)
        except (click.ClickException, click.exceptions.Exit) as ended:
            sys.exit(ended.exit_code)  # silently: a message would garble the line being typed

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        with _exit_codes(lambda: "--debug" in args):
            return super().make_context(info_name, args, parent, **extra)

    def invoke(self, ctx: click.Context) -> Any:
        with _exit_codes(lambda: ctx.ensure_object(Invocation).debug):
            result = super().invoke(ctx)
            sys.stdout.flush()
            return result


class ClickFailure(click.ClickException):
    """Makes click print a CommandError, wrapped to the terminal's width, and exit with its code."""

    def __init__(self, error: CommandError) -> None:
        super().__init__(error.message)
        self.exit_code = error.exit_code  # type: ignore[misc]  # click declares it as a class variable

    def show(self, file: IO[Any] | None = None) -> None:
        from streamctl.ui.output import wrapped

        click.echo(wrapped(f"Error: {self.message}", sys.stderr), file, err=True)


@contextmanager
def _exit_codes(is_debug: Callable[[], bool]) -> Iterator[None]:
    """Convert the block's exceptions to error messages and exit codes.

    After Ctrl-C or a broken pipe, buffered output is discarded, because flushing it could block forever.
    """
    try:
        yield
    except click.NoSuchOption as error:
        raise _unknown_option(error) from None
    except click.UsageError as error:
        if "extra argument" in error.message and (advice := rpk.EXTRA_ARGUMENTS.get(_words(error.ctx))):
            raise click.UsageError(f"{error.message}; {advice}", error.ctx) from None
        raise
    except click.Abort as error:
        if isinstance(error.__context__, KeyboardInterrupt):  # Ctrl-C at a prompt is not a "no"
            raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
        raise
    except (click.ClickException, click.exceptions.Exit):
        raise
    except CommandError as error:
        raise ClickFailure(error) from error
    except BrokenPipeError:
        close_stdout_quietly()
        raise click.exceptions.Exit(ExitCode.DONE) from None
    except KeyboardInterrupt:
        close_stdout_quietly()
        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
    except Exception as error:
        if is_write_error(error):
            close_stdout_quietly()
        if is_debug():
            raise
        raise ClickFailure(as_command_error(error)) from error


def _unknown_option(error: click.NoSuchOption) -> click.UsageError:
    """Return a usage error that suggests only the closest option, whereas click lists all similar ones."""
    name = error.option_name
    offer = did_you_mean(name, error.possibilities or ())
    ours = (rpk.OPTIONS | rpk.OPTIONS_OF_COMMANDS.get(_words(error.ctx), {})).get(name)
    if error.ctx is not None and any(ours in each.opts for each in error.ctx.command.params):
        offer = f"; did you mean '{ours}'?"
    return click.UsageError(f"there is no option '{name}'{offer}", error.ctx)


def _words(context: click.Context | None) -> str:
    """Return the command that is being parsed, such as `topic create`."""
    return (
        "" if context is None else context.command_path.removeprefix(context.find_root().command_path).strip()
    )
