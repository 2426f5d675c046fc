"""A warning is a notice of a higher rank, which fails `cluster health` by default."""

import json

import pytest
from click.testing import CliRunner

from streamctl.commands import health as command
from streamctl.console.summaries import workload_findings, worst_first
from streamctl.main import cli
from streamctl.reports import health_kinds as kinds
from streamkeep.admin.tier_status import TierStatus
from streamkeep.errors import AuthorizationFailedError, UnavailableError

NOTICE = kinds.QUEUE_NEAR_LIMIT.of("mails")
WARNING = kinds.QUEUE_AT_LIMIT.of("reports")
PROBLEM = kinds.QUEUE_FAILING.of("reports", report="broken")


@pytest.fixture
def health(monkeypatch):
    def run(found, *options, tier=None):
        report = command._Report(found, tier)
        monkeypatch.setattr(command, "query_and_show", lambda _invocation, _s, _query, show: show(report))
        monkeypatch.setattr("streamctl.connection.ask", lambda *_: report)
        return CliRunner().invoke(cli, ["cluster", "health", *options])

    return run


def test_with_no_strict_a_warning_is_counted_and_shown_first_but_fails_nothing(health):
    text = health([NOTICE, WARNING], "--no-strict")
    assert (text.exit_code, text.stdout) == (0, "healthy\n")
    assert text.stderr.index("1 warning") < text.stderr.index("Warning: queue") < text.stderr.index("Notice:")
    data = json.loads(health([NOTICE, WARNING], "--no-strict", "-o", "json").stdout)
    assert (data["healthy"], data["problems"]) == (True, [])
    assert [each["name"] for each in data["notices"]] == ["mails", "reports"]
    assert data["warnings"] == data["notices"][1:]


@pytest.mark.parametrize("mode", [(), ("--strict",), ("--wait", "--strict")])
@pytest.mark.parametrize(
    ("found", "exemption", "is_healthy"),
    [
        ([NOTICE], (), True),
        ([WARNING], (), False),
        ([WARNING], ("--exempt-code", "queue-at-limit"), True),
        ([WARNING], ("--exempt-code", "few-replicas"), False),
        ([WARNING], ("--exempt-name", "reports"), True),
        ([WARNING], ("--exempt-name", "queue-at-limit"), False),
        ([PROBLEM], ("--exempt-name", "reports"), False),
    ],
)
def test_strict_fails_for_every_problem_and_for_warnings_that_are_not_exempt(
    health, mode, found, exemption, is_healthy
):
    text, data = (health(found, *mode, *exemption, *form) for form in ((), ("-o", "json")))
    assert text.exit_code == data.exit_code == (0 if is_healthy else 10)
    assert (text.stdout == "healthy\n") == json.loads(data.stdout)["healthy"] == is_healthy
    assert found[0].problem in text.output


@pytest.mark.parametrize(
    "options",
    [("--no-strict", "--exempt-name", "a"), ("--wait", "--exempt-name", "a"), ("--exempt-code", "no-quorum")],
)
def test_an_exemption_that_can_have_no_effect_is_refused(health, options):
    assert health([], *options).exit_code == 2


@pytest.mark.parametrize("found", [WARNING, PROBLEM])
def test_waiting_fails_neither_for_warnings_nor_for_lasting_problems(health, found):
    assert health([found], "--wait").exit_code == 0


@pytest.mark.parametrize(
    "denied",
    [
        kinds.PARTITIONS_UNCHECKED.of("c", amount="3 partitions"),
        kinds.LINKS_UNCHECKED.of_failure("all", AuthorizationFailedError("not yours")),
    ],
)
def test_a_denied_check_is_shown_as_unchecked_and_fails_only_if_strict_is_typed(health, denied):
    text, data = health([denied]), json.loads(health([denied], "-o", "json").stdout)
    assert (text.exit_code, text.stdout) == (0, "healthy\n")
    assert "1 check left out" in text.stderr and f"Unchecked: {denied.kind}" in text.stderr
    assert data["healthy"] and [each["code"] for each in data["unchecked"]] == [denied.code]
    assert health([denied], "--strict").exit_code == health([denied, WARNING]).exit_code == 10


def test_a_check_that_fails_for_another_reason_fails_the_command(health):
    assert health([kinds.LINKS_UNCHECKED.of_failure("all", UnavailableError("down"))]).exit_code == 10


def test_the_console_shows_warnings_after_problems_and_before_other_notices():
    shown = worst_first(reversed(list(workload_findings([NOTICE, WARNING, PROBLEM]))))
    assert [(each.tone, each.is_warning) for each in shown] == [
        ("warn", False),
        ("idle", True),
        ("idle", False),
    ]


def test_the_last_backups_time_is_in_json_and_adds_nothing_to_a_scripts_text(health):
    tier = TierStatus("c", last_backup_ms=1_000, time_ms=2_000)
    assert json.loads(health([], "-o", "json", tier=tier).stdout)["last_backup_ms"] == 1_000
    assert json.loads(health([], "-o", "json").stdout)["last_backup_ms"] is None
    assert health([], tier=tier).output == "healthy\n"
