"""Text that a client chose cannot control the operator's terminal, in any output format."""

from __future__ import annotations

import io
import json
import re
import subprocess
import sys
from types import SimpleNamespace

import pytest
import yaml

from streamctl.commands.server import coordinator_data
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError
from streamctl.formats.format_string import compile_format
from streamctl.formats.json_text import json_lines
from streamctl.invocation import Invocation
from streamctl.reports.table import Table
from streamctl.ui.command_groups import ClickFailure
from streamctl.ui.output import emit, emit_item, note
from streamkeep_coordinator.storage.identity import Identity
from streamkeep_coordinator.storage.inspect import Item, Kind
from tests.unit.cli.fake_admin import streamctl

HOSTILE = "x\x1b]0;title\x07\x9b2J\r\x7f\u202e\nforged"
CONTROLS = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]")


def batch(*values):
    columns = {"keys": values, "offsets": range(len(values)), "timestamps_ms": [0] * len(values)}
    return SimpleNamespace(topic="t", partition=0, values=values, headers={0: [("h", values[0])]}, **columns)


@pytest.mark.parametrize("output", ["table", "name", "json", "yaml"])
def test_no_format_prints_a_control_character_or_a_forged_row(output, capsys):
    emit(Invocation(output=output), [HOSTILE], Table(("NAME",), [(HOSTILE,)]), names=[HOSTILE])
    shown = capsys.readouterr().out
    assert not CONTROLS.search(shown) and "\nforged" not in shown and "forged" in shown
    if output in ("json", "yaml"):
        assert yaml.safe_load(shown) == [HOSTILE]


def test_notes_errors_and_streamed_items_are_escaped(capsys):
    note(HOSTILE)
    ClickFailure(CommandError(HOSTILE)).show()
    emit_item(Invocation(output="json"), HOSTILE)
    shown = capsys.readouterr()
    assert not CONTROLS.search(shown.out + shown.err) and shown.err.count("title") == 2
    assert json.loads(shown.out) == HOSTILE


@pytest.mark.parametrize("options", [[], ["--mermaid"]])
def test_a_stored_topology_is_escaped(admin, monkeypatch, options):
    async def stored_about(_cluster, _name):
        return SimpleNamespace(text=HOSTILE, mermaid=HOSTILE)

    monkeypatch.setattr("streamctl.commands.streams.command.stored_about", stored_about)
    shown = streamctl("streams", "show", "app", *options).stdout
    assert not CONTROLS.search(shown) and "title" in shown and shown.count("\n") == 2


@pytest.mark.parametrize(("options", "answer"), [([], "y\n"), (["--danger"], "prod\n")])
def test_a_request_for_confirmation_is_escaped(monkeypatch, capsys, options, answer):
    assert streamctl("context", "add", "prod", "a:1", *options).exit_code == 0
    assert streamctl("context", "use", "prod").exit_code == 0
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    confirm_change(Invocation(), HOSTILE, yes=False)
    shown = capsys.readouterr().err
    assert not CONTROLS.search(shown) and "title" in shown


def test_a_dump_of_a_coordinators_files_is_escaped(capsys):
    identity = Identity(1, bytes(16), HOSTILE, 1)
    item = Item(file="identity", byte=0, size=1, kind=Kind.IDENTITY, identity=identity)
    coordinator_data._write(Invocation(), item, with_records=False)
    shown = capsys.readouterr().out
    assert not CONTROLS.search(shown) and "title" in shown and "\nforged" not in shown


def test_records_are_escaped_for_a_terminal_but_the_format_and_sizes_are_not():
    record = batch(b"\x1b[2J\xff")
    assert compile_format("\\e[1m%k %s %h %S", escape=True)(record) == (
        b"\x1b[1m" + rb"\x1b[2J\xff \x1b[2J\xff h=\x1b[2J\xff 5"
    )
    assert compile_format("%s")(record) == b"\x1b[2J\xff"


def test_parsed_values_keep_their_digits_and_cannot_add_fields_or_lines():
    values = (b'{"n":\n 1.10}', b'1, "offset": 9', b"NaN", b"", None)
    lines = json_lines(batch(*values), parse=True).splitlines()
    assert b'"value": {"n":  1.10}' in lines[0]
    assert ["value_base64" in json.loads(line) for line in lines] == [False, True, True, True, False]


@pytest.mark.parametrize(
    "setup",
    [
        "from streamkeep.connect.workers.child import prepare_process; prepare_process(logging.INFO)",
        "from streamctl.ui.sdk_log import showing_sdk_warnings as shown;"
        "stack.enter_context(shown(is_debug=True))",
        "from streamctl.ui.sdk_log import showing_sdk_warnings as shown;"
        "stack.enter_context(shown(is_debug=False))",
    ],
    ids=["connect", "debug", "other commands"],
)
def test_log_lines_warnings_and_tracebacks_are_escaped(setup):
    program = f"""
import contextlib, logging, warnings
from streamctl import main

def command(**_):
    warnings.warn({HOSTILE!a}.replace("\\n", ""))
    stack = contextlib.ExitStack()
    {setup}
    for name in ("streamkeep.connect", "library"):
        logging.getLogger(name).error("got %s", {HOSTILE!a}, exc_info=ValueError({HOSTILE!a}))
    raise ValueError({HOSTILE!a})

main.cli = command
main.main()
"""
    shown = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False).stderr.decode()
    assert not CONTROLS.search(shown) and "\nforged" not in shown
    assert shown.count("got x\\x1b") == 2 and "Warning: x\\x1b" in shown and "Traceback" in shown
