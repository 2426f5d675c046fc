"""`streamctl broker run` and `coordinator run` pass every documented flag to the server."""

import pytest
from click.testing import CliRunner

from streamctl.commands.server.command import broker, coordinator


@pytest.mark.parametrize("group", [broker, coordinator], ids=lambda each: each.name)
def test_listener_flags_reach_the_server(group, monkeypatch):
    started = []
    monkeypatch.setattr("os.execv", lambda _, arguments: started.extend(arguments))
    words = ["run", "--listeners.out.listen", "127.0.0.1:0", "--id", "1", "--listeners.out.advertised=a:1"]
    assert CliRunner().invoke(group, words).exit_code == 0
    assert started[-3:] == ["--id=1", "--listeners.out.listen=127.0.0.1:0", "--listeners.out.advertised=a:1"]


@pytest.mark.parametrize(
    "words",
    [["--listeners.out.listen"], ["--listeners.out.listen", "--id", "1"], ["--listener.out.listen=a:1"]],
)
def test_a_listener_flag_without_a_value_or_misspelt_is_refused(words):
    assert CliRunner().invoke(broker, ["run", *words]).exit_code == 2
