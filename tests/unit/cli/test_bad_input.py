"""What people and scripts give by mistake: each is told in a sentence, at once, with its exit code."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from streamctl.errors import ExitCode
from streamctl.invocation import MAY_BE_EMPTY, Folder
from streamctl.main import cli
from tests.support.cli.command_tree import commands

NOT_UTF8 = os.fsdecode(b"caf\xe9")


def told(*arguments: str, env: dict[str, str] | None = None) -> Result:
    result = CliRunner().invoke(cli, arguments, env=env)
    assert result.exit_code == ExitCode.USAGE and not result.stdout
    return result


@pytest.mark.parametrize(
    "arguments",
    [
        ("topic", "create", NOT_UTF8),
        ("topic", "create", "t", "--set", f"retention_ms={NOT_UTF8}"),
        ("topic", "describe", NOT_UTF8),
        ("topic", "list", "--context", NOT_UTF8),
        ("topic", "list", "--bootstrap", NOT_UTF8),
        ("consume", NOT_UTF8),
        ("consume", "t", "--format", NOT_UTF8),
        ("consume", "t", "--offset", NOT_UTF8),
        ("consume", "t", "--rack", NOT_UTF8),
        ("produce", NOT_UTF8),
        ("produce", "t", "--header", f"{NOT_UTF8}=1"),
        ("context", "add", NOT_UTF8, "localhost:7101"),
        ("bench", "produce", NOT_UTF8),
        ("records", "count", NOT_UTF8),
    ],
)
def test_what_must_be_text_and_is_not_utf8_is_a_usage_error_that_shows_it(arguments: Sequence[str]) -> None:
    assert r"caf\xe9' is not UTF-8" in told(*arguments).stderr


def texts_of_options() -> Iterator[tuple[str, str]]:
    """Each command that is no server, with each of its options that takes a text."""
    for path, command in commands():
        if not path.endswith(" run"):
            for option in command.params:
                takes_text = isinstance(option.type, click.types.StringParamType | Folder)
                if isinstance(option, click.Option) and takes_text and option.name not in MAY_BE_EMPTY:
                    yield path, option.opts[-1]


def dummy(argument: click.Parameter, file: Path) -> str:
    """Something that it takes."""
    if isinstance(argument.type, click.Choice):
        return str(argument.type.choices[0])
    return str(file) if isinstance(argument.type, click.Path) else "1"


def test_no_option_takes_the_empty_text_of_a_variable_that_is_not_set(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "streamctl.connection.Client", None
    )  # who goes on to a cluster ends with another code
    known, accepted = dict(commands()), []
    for path, option in texts_of_options():
        needed = [each for each in known[path].params if each.required and option not in each.opts]
        words = [
            word
            for each in needed
            for word in (each.opts[-1:] if isinstance(each, click.Option) else []) + [dummy(each, tmp_path)]
        ]
        result = CliRunner().invoke(cli, [*path.split(), option, "", *words])
        if result.exit_code != ExitCode.USAGE:
            accepted.append((path, option, result.stderr))
    assert not accepted


def test_a_name_that_is_empty_is_none() -> None:
    for arguments in (("topic", "delete", ""), ("consume", "t", ""), ("context", "use", "")):
        assert "is a shell variable unset?" in told(*arguments).stderr


def test_a_bootstrap_list_of_the_environment_must_be_text_too() -> None:
    variables = {"STREAMKEEP_BOOTSTRAP": f"{NOT_UTF8}:7101"}
    assert "host:port" in told("topic", "list", env=variables).stderr


@pytest.mark.parametrize("where", ["@9999999999999999999", f"@-{'9' * 5_000}s", f"@{'9' * 5_000}"])
def test_a_time_that_no_record_can_have_is_a_usage_error(where: str) -> None:
    assert "Invalid value for --offset" in told("consume", "t", "-O", where).stderr


@pytest.mark.parametrize("when", ["@20260101000000", "@202601010000000", "@1700000000000000"])
@pytest.mark.parametrize(
    "command",
    [
        "records delete t --yes --before",
        "group reset g t --yes --to-datetime",
        "queue create q --topic t --start",
    ],
)
def test_no_records_are_deleted_or_skipped_up_to_a_number_that_cannot_be_milliseconds(
    command: str, when: str
) -> None:
    assert "ms since 1970 is in the year" in told(*command.split(), when).stderr


def test_a_setting_that_is_set_and_unset_is_a_usage_error() -> None:
    changes = ("--set", "retention_ms=1d", "--unset", "retention_ms")
    assert "--set and --unset retention_ms" in told("topic", "alter", "t", *changes).stderr


def test_more_headers_than_a_record_can_have_are_a_usage_error() -> None:
    headers = [f"-Hh{number}=" for number in range(1_025)]
    assert "at most 1024 headers, not 1025" in told("produce", "t", *headers).stderr


def test_a_data_directory_must_be_text_wherever_its_name_is_from(tmp_path: Path) -> None:
    for arguments, env in (
        (("dev", "--data-dir", str(tmp_path / NOT_UTF8)), None),
        (("dev", "--detach"), {"XDG_DATA_HOME": str(tmp_path / NOT_UTF8)}),
    ):
        assert r"caf\xe9" in told(*arguments, env=env).stderr
    assert list(tmp_path.iterdir()) == []
