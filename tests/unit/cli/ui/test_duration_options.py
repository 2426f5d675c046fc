"""No option reads a duration in a unit that the user may not expect, without saying so."""

import click
import pytest

from streamctl.invocation import Seconds
from streamctl.main import cli
from streamctl.ui.durations import Milliseconds


def options(command):
    yield from (each for each in command.params if isinstance(each, click.Option))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from options(command.get_command(context, name))


@pytest.mark.parametrize(
    ("text", "length_ms", "is_warned_of"),
    [("604800", 604_800, True), ("1w", 604_800_000, False), ("0", 0, False)],
)
def test_a_bare_number_of_milliseconds_is_warned_of(capsys, text, length_ms, is_warned_of):
    assert Milliseconds(10**12)(None, None, text) == length_ms
    assert ("604,800 ms" in capsys.readouterr().err) == is_warned_of


def test_every_option_for_a_duration_has_the_common_grammar():
    kinds = {"SECONDS": Seconds, "DURATION": Milliseconds}
    found = {each.opts[-1]: each for each in options(cli) if each.metavar in kinds}
    odd = [
        name
        for name, each in found.items()
        if not isinstance(each.callback if each.metavar == "DURATION" else each.type, kinds[each.metavar])
    ]
    assert "--older-than" in found and odd == ["--by-duration"]  # That one refuses a bare number.
